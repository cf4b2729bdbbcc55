package proc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/rondodb/rondo/internal/secret"
)

// Loopback describes a cluster of count nodes on loopback, named n1, n2 and so on, with their data
// and logs under dir. On Linux, each cluster has its own loopback address, so a restarted node
// always finds its ports free. Elsewhere, the ports are free at the time of the call.
func Loopback(binary, dir, cluster string, count int) ([]*Process, error) {
	host := "127.0.0.1"
	if ownAddress {
		pid := os.Getpid()
		host = net.IPv4(127, byte(1+pid/254%254), byte(1+pid%254), byte(1+clusters.Add(1)%254)).String()
	}
	template := New(Spec{
		Binary:  binary,
		Cluster: cluster,
		Host:    host,
		Log:     filepath.Join(dir, "log"),
	})
	var (
		out  []*Process
		join []string
	)
	for i := range count {
		p, err := NewNode(template, i+1)
		if err != nil {
			return nil, err
		}
		out = append(out, p)
		join = append(join, net.JoinHostPort(host, strconv.Itoa(p.Gossip)))
	}
	for _, p := range out {
		p.Join = join
		if count == 1 {
			p.Join = nil // a single node needs no seed nodes
		}
	}
	MakeFounders(out)
	return out, nil
}

// MakeFounders configures nodes that have not been started yet to form a new cluster together.
func MakeFounders(founders []*Process) {
	var names []string
	for _, p := range founders {
		names = append(names, p.Name)
	}
	for _, p := range founders {
		p.Founders = names
	}
}

// Secure configures nodes that have not been started yet with the cluster secret in file, which it
// creates if necessary.
func Secure(all []*Process, file string) error {
	if _, err := secret.Open(file, nil); err != nil {
		return err
	}
	for _, p := range all {
		p.SecretFile = file
	}
	return nil
}

// ownAddress is true if each cluster has its own loopback address, which needs all of 127.0.0.0/8.
const ownAddress = runtime.GOOS == "linux"

// NewNode describes another node for a cluster made by Loopback. Its number must not have been used
// in the cluster before. It has the flags and seed nodes of template, and its data and log in the
// same directory.
func NewNode(template *Process, number int) (*Process, error) {
	first := 7070 + 10*(number-1) // free, because the address is the cluster's own
	ports := []int{first, first + 1, first + 2}
	if !ownAddress {
		var err error
		ports, err = findPorts(3, nextFixedPort)
		if err != nil {
			return nil, err
		}
	}
	s := template.Spec
	if len(s.Join) == 0 { // template was the only node
		s.Join = []string{net.JoinHostPort(template.Host, strconv.Itoa(template.Gossip))}
	}
	s.Name = "n" + strconv.Itoa(number)
	s.HTTP = ports[0]
	s.Peer = ports[1]
	s.Gossip = ports[2]
	s.Data = filepath.Join(filepath.Dir(template.Log), s.Name)
	s.Log = s.Data + ".log"
	s.Args = slices.Clone(s.Args)
	s.Env = slices.Clone(s.Env)
	return New(s), nil
}

// clusters counts the clusters of this process.
var clusters atomic.Uint32

// StartAll starts processes, and waits until each is ready. After an error, it kills all of them.
func StartAll(ctx context.Context, all []*Process) error {
	for _, p := range all {
		if err := p.Start(); err != nil {
			return errors.Join(err, KillAll(all))
		}
	}
	for _, p := range all {
		if err := p.WaitReady(ctx); err != nil {
			return errors.Join(err, KillAll(all))
		}
	}
	return nil
}

// StopAll drains all running processes in parallel. It fails if one is not gone in time, which then
// still runs, or if an exit code is not 0.
func StopAll(all []*Process, limit time.Duration) error {
	errs := make([]error, len(all))
	var group sync.WaitGroup
	for i, p := range all {
		if !p.Running() {
			continue
		}
		group.Go(func() { errs[i] = p.Stop(limit) })
	}
	group.Wait()
	return errors.Join(errs...)
}

// KillAll kills all running processes.
func KillAll(all []*Process) error {
	var errs []error
	for _, p := range all { // all at once, like a power cut
		errs = append(errs, p.Signal(syscall.SIGKILL))
	}
	for _, p := range all {
		if p.PID() != 0 {
			_, err := p.Wait(killTimeout)
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// FreePorts returns loopback ports that are unused for both TCP and UDP.
func FreePorts(count int) ([]int, error) {
	return findPorts(count, func() int { return 0 })
}

// fixedPortsTried counts the calls of nextFixedPort.
var fixedPortsTried atomic.Int64

// nextFixedPort returns a port below the ephemeral range, so that the system does not assign it to
// another socket while its node is down. Each process starts at a different one.
func nextFixedPort() int {
	const first, count, stride = 10_000, 22_000, 499
	return first + int((int64(os.Getpid())*stride+fixedPortsTried.Add(1))%count)
}

// findPorts returns the first candidates that are free. The candidate 0 lets the system choose.
func findPorts(count int, candidate func() int) (ports []int, err error) {
	forkMu.Lock()
	defer forkMu.Unlock()
	var held []interface{ Close() error }
	defer func() {
		for _, h := range held {
			err = errors.Join(err, h.Close())
		}
	}()
	for attempt := 0; len(ports) < count; attempt++ {
		mayRetry := attempt < 100*count // more failures are not random port collisions
		l, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(candidate()))
		if err != nil {
			if !mayRetry {
				return nil, fmt.Errorf("find a free port: %w", err)
			}
			continue
		}
		held = append(held, l)
		u, err := net.ListenPacket("udp", l.Addr().String())
		if err != nil {
			if !mayRetry {
				return nil, fmt.Errorf("find a free port: %w", err)
			}
			continue // only taken for UDP
		}
		held = append(held, u)
		ports = append(ports, l.Addr().(*net.TCPAddr).Port)
	}
	return ports, nil
}

// WithBinary compiles the program, and runs tests with its path. It returns their exit code.
func WithBinary(run func(path string) int) (code int) {
	dir, err := os.MkdirTemp("", "rondo-test-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	path, err := Build(dir)
	if err == nil {
		code = run(path)
	}
	err = errors.Join(err, os.RemoveAll(dir))
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return code
}

// Build compiles the program into dir and returns its path. For tests.
func Build(dir string, flags ...string) (string, error) {
	path := filepath.Join(dir, "rondo")
	build := exec.Command("go", append(append([]string{"build", "-o", path}, flags...), "github.com/rondodb/rondo/cmd/rondo")...)
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build rondo: %w\n%s", err, out)
	}
	return path, nil
}
