//go:build system

package deploy_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
)

// sandbox is a set of network, mount and PID namespaces. Their first process waits for the end of its
// input. So even if the test is killed, the kernel removes all their processes, mounts, interfaces
// and firewall rules.
type sandbox struct {
	process *exec.Cmd
	input   io.Closer
}

// startSandbox runs a script in a new sandbox. prefix is a command that runs the sandbox, or nil.
func startSandbox(t *testing.T, prefix []string, script string) *sandbox {
	t.Helper()
	unshare := []string{"unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--propagation=slave"}
	args := slices.Concat(prefix, unshare, []string{"bash", "-euc", script + "\necho started; cat; exit"})
	process := exec.Command(args[0], args[1:]...)
	process.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var stderr strings.Builder
	process.Stderr = &stderr
	input, err := process.StdinPipe()
	require.NoError(t, err)
	output, err := process.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, process.Start())
	if _, err := bufio.NewReader(output).ReadString('\n'); err != nil {
		err = process.Wait()
		t.Fatalf("cannot create namespaces: %v: %s", err, &stderr)
	}
	return &sandbox{process: process, input: input}
}

// stop kills all processes of the sandbox, and waits until they are gone.
func (s *sandbox) stop(t *testing.T) {
	t.Helper()
	assert.NoError(t, s.input.Close())
	assert.NoError(t, s.process.Wait())
}

// namespace returns the path of one of the sandbox's namespaces.
func (s *sandbox) namespace(kind string) string {
	return fmt.Sprintf("/proc/%d/ns/%s", s.process.Process.Pid, kind)
}

// enter returns a command that runs args in the sandbox.
func (s *sandbox) enter(args ...string) []string {
	nsenter := []string{"nsenter", "--net=" + s.namespace("net"), "--mount=" + s.namespace("mnt"), "--pid=" + s.namespace("pid_for_children")}
	return append(nsenter, args...)
}

// asRoot runs a script that must succeed in the sandbox.
func (s *sandbox) asRoot(t *testing.T, script string) {
	t.Helper()
	out, err := try(5*time.Minute, nil, s.enter("bash", "-euo", "pipefail", "-c", script)...)
	require.NoError(t, err, out)
}

// inNetwork calls open in the sandbox's network namespace, where its sockets then stay.
func (s *sandbox) inNetwork(open func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	original, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return err
	}
	defer original.Close()
	target, err := os.Open(s.namespace("net"))
	if err != nil {
		return err
	}
	defer target.Close()
	if err := unix.Setns(int(target.Fd()), unix.CLONE_NEWNET); err != nil {
		return err
	}
	return errors.Join(open(), unix.Setns(int(original.Fd()), unix.CLONE_NEWNET))
}

// dial connects to an IP address in the sandbox's network.
func (s *sandbox) dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	err = s.inNetwork(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

// siteAddress is the address of the test itself in a site.
const siteAddress = "10.0.0.254"

// site is a network without a route out. It also holds the disks of its hosts, which are in memory.
type site struct {
	*sandbox
	dir   string // readable by everyone, inside and outside the sandboxes
	boots int    // makes the names of interfaces unique
}

func newSite(t *testing.T) *site {
	t.Helper()
	if os.Getuid() != 0 {
		effort.Missing(t, "only root can start Docker engines")
	}
	for _, program := range []string{"dockerd", "iptables", "ip", "unshare", "nsenter", "setpriv", "curl", "jq", "openssl"} {
		if _, err := exec.LookPath(program); err != nil {
			effort.Missing(t, program+" is not installed")
		}
	}
	dir, err := os.MkdirTemp("", "rondo-site")
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, os.RemoveAll(dir)) })
	require.NoError(t, os.Chmod(dir, 0o755))

	s := &site{dir: dir}
	s.sandbox = startSandbox(t, nil, `
		ip link add switch address 02:00:00:00:00:fe type bridge
		ip address add `+siteAddress+`/24 dev switch
		ip link set switch up`)
	t.Cleanup(func() {
		s.stop(t)
		s.removeCgroups(t)
	})
	return s
}

// cgroup returns the parent of the cgroups of all containers in the site.
func (s *site) cgroup() string {
	return "/" + filepath.Base(s.dir)
}

// removeCgroups removes what the killed engines leave behind, with either version of cgroups.
func (s *site) removeCgroups(t *testing.T) {
	const script = `for dir in /sys/fs/cgroup$1 /sys/fs/cgroup/*$1; do
		[ ! -d "$dir" ] || find "$dir" -type d -delete
	done`
	out, err := try(time.Minute, nil, "sh", "-ec", script, "sh", s.cgroup())
	assert.NoError(t, err, out)
}

// operatorID is the user and the group that operate the hosts. They may use Docker, and nothing else.
const operatorID = "65534"

// host is a machine with its own Docker engine.
type host struct {
	*sandbox // nil while the power is off
	site     *site
	number   int
	disk     string // mount point of the engine's data
	home     string // of the operator
}

// newHost creates an empty machine, which is off.
func (s *site) newHost(t *testing.T, number int) *host {
	t.Helper()
	dir, err := os.MkdirTemp(s.dir, "host")
	require.NoError(t, err)
	require.NoError(t, os.Chmod(dir, 0o755))
	h := &host{site: s, number: number, disk: dir + "/disk", home: dir + "/home"}
	s.asRoot(t, fmt.Sprintf("mkdir %[1]s; mount -t tmpfs -o size=1g disk %[1]s; install -d -o %[2]s %[3]s", h.disk, operatorID, h.home))
	t.Cleanup(func() {
		if h.sandbox != nil {
			h.powerOff(t)
		}
	})
	return h
}

func (h *host) address() string { return fmt.Sprint("10.0.0.", h.number) }

// powerOn connects the host and starts its engine, which restarts its containers.
func (h *host) powerOn(t *testing.T) {
	t.Helper()
	// The private /run and /etc/docker hide the sockets, the state and the settings of the real engine.
	h.sandbox = startSandbox(t, []string{"nsenter", "--mount=" + h.site.namespace("mnt")}, `
		mount -t tmpfs run /run
		mkdir -p /etc/docker
		mount -t tmpfs etc /etc/docker
		ip link set lo up`)

	h.site.boots++
	cable := fmt.Sprintf(`
		ip link add port%[1]d type veth peer name eth0 address 02:00:00:00:00:0%[2]d netns %[3]d
		ip link set port%[1]d master switch up`, h.site.boots, h.number, h.process.Process.Pid)
	out, err := try(time.Minute, nil, "nsenter", "--net="+h.site.namespace("net"), "sh", "-ec", cable)
	require.NoError(t, err, out)

	log := h.home + "/dockerd.log"
	h.asRoot(t, fmt.Sprintf(`
		ip address add %s/24 dev eth0
		ip link set eth0 up
		dockerd --data-root %s --group %s --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent %s > %s 2>&1 &`,
		h.address(), h.disk, operatorID, h.site.cgroup(), log))
	poll.Until(t, "the engine of "+h.address(), 3*time.Minute, 300*time.Millisecond, func() error {
		_, err := h.try("docker version")
		return poll.Expect(err == nil, "%s\n%v", read(t, log), err)
	})
}

// powerOff kills the engine and its containers. The host then does not even refuse connections.
func (h *host) powerOff(t *testing.T) {
	t.Helper()
	defer func() {
		h.stop(t)
		h.sandbox = nil
	}()
	h.asRoot(t, "ip link delete eth0")
}

// try runs a script as the operator, with a strict umask and without the test's environment.
func (h *host) try(script string) (string, error) {
	return try(4*time.Minute, nil, h.enter(
		"setpriv", "--reuid", operatorID, "--regid", operatorID, "--clear-groups",
		"env", "-i", "-C", h.home, "HOME="+h.home, "PATH="+os.Getenv("PATH"),
		"bash", "-euo", "pipefail", "-c", "umask 077\n"+script)...)
}
