// Package proc runs nodes as child processes: it starts, pauses, kills and restarts them. Tests
// with real processes, benchmarks and "rondo dev" use it.
package proc

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/internal/secret"
)

// Spec says how to run a node: "rondo serve" with these flags.
type Spec struct {
	Binary string // the program
	// command that runs the program, such as ip netns exec NAME; it must become the program (exec),
	// so that signals reach it
	Prefix   []string
	Name     string   // of the node
	Cluster  string   // name of the cluster
	Region   string   // "" = the default region
	Host     string   // address to bind to
	HTTP     int      // port of the API
	Peer     int      // port of the replica protocol
	Gossip   int      // port of membership
	Data     string   // data directory
	Log      string   // file to append its output to
	Join     []string // gossip addresses
	Founders []string // names of the nodes that form the first ring
	// file with the cluster secret, which must exist, as it does after Secure; "" = the cluster is
	// open
	SecretFile string
	HTTPHost   string   // wildcard address to bind the API to, instead of Host; "" = Host
	Args       []string // additional flags
	// additional variables, NAME=value; the RONDO_* of this process are not passed on
	Env []string
}

// Process is the process of a node, running or not. It is safe for concurrent use.
type Process struct {
	Spec

	mu     sync.Mutex
	cmd    *exec.Cmd
	done   chan struct{} // closed when cmd has ended
	paused bool
}

// New returns a process without starting it.
func New(s Spec) *Process { return &Process{Spec: s} }

// URL returns the base address of the node's API.
func (p *Process) URL() string {
	scheme := "http://"
	if p.SecretFile != "" {
		scheme = "https://"
	}
	return scheme + net.JoinHostPort(p.Host, strconv.Itoa(p.HTTP))
}

// Client returns a client configuration for this node, with admin credentials.
func (p *Process) Client() (client.Config, error) {
	c := client.Config{Nodes: []string{p.URL()}}
	if p.SecretFile == "" {
		return c, nil
	}
	b, err := os.ReadFile(p.SecretFile)
	if err != nil {
		return c, fmt.Errorf("ask %s: %w", p.Name, err)
	}
	cluster, err := secret.New(b)
	if err != nil {
		return c, fmt.Errorf("ask %s: %w", p.Name, err)
	}
	c.User, c.Password = auth.AdminName, cluster.AdminPassword()
	c.TLS = &tls.Config{RootCAs: cluster.CACertPool(), ServerName: secret.ServerName}
	return c, nil
}

// commandLine returns the complete command line.
func (p *Process) commandLine() []string {
	at := func(port int) string { return net.JoinHostPort(p.Host, strconv.Itoa(port)) }
	httpAddr := net.JoinHostPort(cmp.Or(p.HTTPHost, p.Host), strconv.Itoa(p.HTTP))
	line := append(append([]string{}, p.Prefix...), p.Binary, "serve",
		"--data", p.Data, "--name", p.Name, "--cluster", p.Cluster, "--http", httpAddr, "--peer",
		at(p.Peer), "--gossip", at(p.Gossip))
	if p.HTTPHost != "" {
		line = append(line, "--advertise", p.Host)
	}
	if len(p.Join) > 0 {
		line = append(line, "--join", strings.Join(p.Join, ","))
	}
	if p.Region != "" {
		line = append(line, "--region", p.Region)
	}
	if len(p.Founders) > 0 {
		line = append(line, "--founders", strings.Join(p.Founders, ","))
	}
	if p.SecretFile != "" {
		line = append(line, "--secret-file", p.SecretFile)
	}
	return append(line, p.Args...)
}

// forkMu keeps processes from starting while ports are probed. Between fork and exec, a child holds a
// copy of every socket, so a probed port would still be in use after it was closed.
var forkMu sync.Mutex

// Start runs the program, which ends with this process. It fails if the program already runs.
func (p *Process) Start() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.running() {
		return fmt.Errorf("start %s: it runs already", p.Name)
	}
	forkMu.Lock()
	defer forkMu.Unlock()
	if err := p.checkPortsFree(); err != nil {
		return fmt.Errorf("start %s: %w", p.Name, err)
	}
	log, err := os.OpenFile(p.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("start %s: %w", p.Name, err)
	}
	line := p.commandLine()
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.Env = append(childEnvironment(), p.Env...)
	// Ctrl-C in the terminal is for the parent, which decides the order in which its nodes stop.
	cmd.SysProcAttr = childAttributes()
	if err := cmd.Start(); err != nil {
		return errors.Join(fmt.Errorf("start %s: %w", p.Name, err), log.Close())
	}
	done := make(chan struct{})
	go func() {
		_ = cmd.Wait() // ProcessState says how it ended
		_ = log.Close()
		close(done)
	}()
	p.cmd = cmd
	p.done = done
	p.paused = false
	return nil
}

// checkPortsFree fails if another process listens on one of the node's ports. That process would
// otherwise respond in place of the node.
func (p *Process) checkPortsFree() error {
	if len(p.Prefix) > 0 {
		return nil // it may have its own network
	}
	for _, port := range []int{p.HTTP, p.Peer, p.Gossip} {
		l, err := net.Listen("tcp", net.JoinHostPort(p.Host, strconv.Itoa(port)))
		if err != nil {
			return err
		}
		if err := l.Close(); err != nil {
			return err
		}
	}
	return nil
}

// childEnvironment returns this process's variables without the settings of a node, RONDO_*, which
// come from the Spec.
func childEnvironment() []string {
	out := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "RONDO_")
	})
	return append(out, "RONDO_DRAIN_DELAY=off") // there is no load balancer
}

func (p *Process) running() bool {
	if p.cmd == nil {
		return false
	}
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Running reports whether the process exists, paused or not.
func (p *Process) Running() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.running()
}

// PID returns the id of the last process started; 0 before the first start.
func (p *Process) PID() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return 0
	}
	return p.cmd.Process.Pid
}

// Signal sends a signal. It is no error if the process has ended.
func (p *Process) Signal(s syscall.Signal) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.running() {
		return nil
	}
	if err := p.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("send %v to %s: %w", s, p.Name, err)
	}
	switch s {
	case sigStop:
		p.paused = true
	case sigCont:
		p.paused = false
	}
	return nil
}

// Pause freezes the process, as SIGSTOP does. On systems with /proc, no thread runs any more when
// Pause returns. It fails on systems without such signals.
func (p *Process) Pause() error {
	if err := p.Signal(sigStop); err != nil {
		return err
	}
	deadline := time.Now().Add(pauseTimeout)
	for p.Running() && !isFrozen(p.PID()) {
		if time.Now().After(deadline) {
			return fmt.Errorf("%s still runs %v after SIGSTOP", p.Name, pauseTimeout)
		}
		time.Sleep(time.Millisecond)
	}
	return nil
}

// pauseTimeout is how long a process may take to freeze. A thread that waits for a disk freezes only
// when its I/O has completed.
const pauseTimeout = 10 * time.Second

// isFrozen reports whether no thread of a process runs, according to /proc.
func isFrozen(pid int) bool {
	stats, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	if err != nil {
		return true
	}
	for _, name := range stats {
		b, err := os.ReadFile(name)
		if err != nil {
			continue // it has ended
		}
		// The state follows the program's name, which is in parentheses and may contain some
		// itself.
		state := bytes.LastIndexByte(b, ')') + 2
		if state < len(b) && !bytes.ContainsRune([]byte("TtZX"), rune(b[state])) {
			return false
		}
	}
	return true
}

// Resume resumes a paused process. It does nothing if the process is not paused.
func (p *Process) Resume() error {
	if !p.Paused() {
		return nil
	}
	return p.Signal(sigCont)
}

// Paused reports whether the process runs and is frozen.
func (p *Process) Paused() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.running() && p.paused
}

// killTimeout is how long a killed process may take to end.
const killTimeout = 10 * time.Second

// Kill ends the process like kill -9, and returns when it is gone.
func (p *Process) Kill() error {
	if err := p.Signal(syscall.SIGKILL); err != nil {
		return err
	}
	_, err := p.Wait(killTimeout)
	return err
}

// Stop asks the process to drain (SIGTERM), resumes it if it is paused, and waits until it is gone.
// If the exit code is not 0, the error has the end of its log.
func (p *Process) Stop(limit time.Duration) error {
	if err := errors.Join(p.Signal(sigTerm), p.Resume()); err != nil {
		return err
	}
	code, err := p.Wait(limit)
	if err == nil && code != 0 && CanSignal {
		err = fmt.Errorf("%s was asked to stop and ended with exit code %d; its last output:\n%s", p.Name, code, p.LogTail(20))
	}
	return err
}

// Wait blocks until the process has ended, and returns its exit code, or -1 if a signal ended it.
// It fails if the process never ran.
func (p *Process) Wait(limit time.Duration) (code int, err error) {
	p.mu.Lock()
	cmd := p.cmd
	done := p.done
	p.mu.Unlock()
	if cmd == nil {
		return 0, fmt.Errorf("wait for %s: it never ran", p.Name)
	}
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-done:
		return cmd.ProcessState.ExitCode(), nil
	case <-timer.C:
		return 0, fmt.Errorf("%s has not ended after %v", p.Name, limit)
	}
}

// WaitReady polls /readyz until the node serves. It fails when ctx ends, or as soon as the process
// has ended.
func (p *Process) WaitReady(ctx context.Context) error {
	config, err := p.Client()
	if err != nil {
		return err
	}
	config.Timeout = 2 * time.Second
	node, err := client.New(config)
	if err != nil {
		return fmt.Errorf("ask %s: %w", p.Name, err)
	}
	defer node.Close()
	last := errors.New("it was not asked")
	for {
		if !p.Running() {
			return fmt.Errorf("%s has ended before it was ready; its last output:\n%s", p.Name, p.LogTail(10))
		}
		switch err := admin.CheckReady(ctx, node); {
		case err == nil:
			return nil
		case ctx.Err() == nil:
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s is not ready: %w", p.Name, last)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// LogTail returns the last lines of the process's output. If the output has a crash report before
// these lines, its beginning is included too, because a long dump of goroutines may follow the cause.
// The output includes that of earlier runs.
func (p *Process) LogTail(lines int) string {
	b, err := os.ReadFile(p.Log)
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimRight(string(b), "\n"), "\n")
	tail := max(0, len(all)-lines)
	crash := lastCrash(all)
	if crash < 0 || crash >= tail {
		return strings.Join(all[tail:], "\n")
	}
	if crash+crashLines >= tail {
		return strings.Join(all[crash:], "\n")
	}
	return strings.Join(slices.Concat(all[crash:crash+crashLines], []string{"[...]"}, all[tail:]), "\n")
}

// crashLines is enough for the message of a crash and the top of the stack that caused it.
const crashLines = 30

// lastCrash returns the index of the line that begins the Go runtime's last crash report, or -1.
func lastCrash(lines []string) int {
	for i, line := range slices.Backward(lines) {
		if strings.HasPrefix(line, "panic: ") || strings.HasPrefix(line, "fatal error: ") {
			return i
		}
	}
	return -1
}
