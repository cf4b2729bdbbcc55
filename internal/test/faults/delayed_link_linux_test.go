//go:build system

package faults

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// delayedLink is a link that routes all of one node's packets through this process, which delays them.
// The node's port is moved from the switch's bridge to its own bridge, and the two bridges are
// connected by two TAP devices and a copy loop. Both directions are delayed, for other nodes and
// for clients.
type delayedLink struct {
	delay time.Duration // per packet, in each direction
	// jitter is the maximum additional delay, chosen per packet. It reorders packets.
	jitter    time.Duration
	duplicate float64 // probability that a packet arrives twice
}

// slow delays all of a node's traffic until the returned function is called.
func (n *network) slow(p *proc.Process, line delayedLink) (heal func()) {
	n.t.Helper()
	lobby := n.prefix + ".switch"
	outer, inner, err := n.taps(lobby)
	require.NoError(n.t, err)
	var copiers sync.WaitGroup
	copiers.Go(func() { line.carry(outer, inner, n.t.Error) })
	copiers.Go(func() { line.carry(inner, outer, n.t.Error) })
	heal = sync.OnceFunc(func() {
		err := sh("", "ip", "-n", lobby, "link", "set", p.Name, "master", "bridge0")
		assert.NoError(n.t, errors.Join(err, outer.Close(), inner.Close(), sh("", "ip", "-n", lobby, "link", "del", "br-slow")))
		copiers.Wait()
	})
	n.t.Cleanup(heal)
	err = runCommands(
		"ip -n "+lobby+" link add br-slow type bridge",
		"ip -n "+lobby+" link set br-slow up",
		"ip -n "+lobby+" link set "+n.prefix+"o master bridge0 up",
		"ip -n "+lobby+" link set "+n.prefix+"i master br-slow up",
		"ip -n "+lobby+" link set "+p.Name+" master br-slow",
	)
	require.NoError(n.t, err)
	return heal
}

// taps creates the two TAP devices and moves them to the switch's namespace. Closing them deletes
// them.
func (n *network) taps(lobby string) (outer, inner *os.File, err error) {
	var files []*os.File
	for _, end := range []string{"o", "i"} {
		f, err := openTAP(n.prefix + end)
		if err == nil {
			files = append(files, f)
			err = sh("", "ip", "link", "set", n.prefix+end, "netns", lobby)
		}
		if err != nil {
			for _, f := range files {
				err = errors.Join(err, f.Close())
			}
			return nil, nil, err
		}
	}
	return files[0], files[1], nil
}

// openTAP creates a TAP device, which is deleted when the file is closed.
func openTAP(name string) (*os.File, error) {
	fd, err := syscall.Open("/dev/net/tun", syscall.O_RDWR|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	var request struct {
		name  [syscall.IFNAMSIZ]byte
		flags uint16
		_     [22]byte
	}
	copy(request.name[:syscall.IFNAMSIZ-1], name)
	request.flags = syscall.IFF_TAP | syscall.IFF_NO_PI
	if _, _, number := syscall.Syscall(syscall.SYS_IOCTL, uintptr(fd), syscall.TUNSETIFF, uintptr(unsafe.Pointer(&request))); number != 0 {
		return nil,
			errors.Join(fmt.Errorf("make TAP device %s: %w", name, number), syscall.Close(fd))
	}
	return os.NewFile(uintptr(fd), name), nil
}

// frameQueue is the maximum number of packets queued in one direction. Any more are dropped, as in
// a router.
const frameQueue = 8192

// carry copies packets from one device to the other with a delay. It returns, leaving no goroutine
// behind, when a device is closed.
func (l delayedLink) carry(from, to *os.File, fail func(...any)) {
	write := func(frame []byte) {
		// A full device drops packets, like any link.
		if _, err := to.Write(frame); err != nil && !errors.Is(err, os.ErrClosed) &&
			!errors.Is(err, syscall.EIO) && !errors.Is(err, syscall.EAGAIN) {
			fail(fmt.Sprintf("write to %s: %v", to.Name(), err))
		}
	}
	type parcel struct {
		frame []byte
		due   time.Time
	}
	queue := make(chan parcel, frameQueue)
	var late sync.WaitGroup
	late.Go(func() {
		for p := range queue {
			time.Sleep(time.Until(p.due))
			write(p.frame)
		}
	})
	defer late.Wait()
	defer close(queue)
	buffer := make([]byte, 64<<10)
	for {
		size, err := from.Read(buffer)
		if errors.Is(err, os.ErrClosed) {
			return
		}
		if errors.Is(err, syscall.EBADFD) || errors.Is(err, syscall.EIO) { // it is not up yet
			time.Sleep(time.Millisecond)
			continue
		}
		if err != nil {
			fail(fmt.Sprintf("read from %s: %v", from.Name(), err))
			return
		}
		frame := append([]byte{}, buffer[:size]...)
		if l.jitter == 0 {
			select {
			case queue <- parcel{frame, time.Now().Add(l.delay)}:
			default:
			}
			continue
		}
		copies := 1
		if rand.Float64() < l.duplicate {
			copies = 2
		}
		for range copies {
			late.Add(1)
			time.AfterFunc(l.delay+rand.N(l.jitter), func() {
				defer late.Done()
				write(frame)
			})
		}
	}
}
