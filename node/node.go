// Package node assembles a Rondo node from a [Config]. It opens the components in order, wires them
// together, and closes them in reverse order. Replication and storage logic live in those
// components.
//
// Start with parts.go for the wiring. node.go supervises the node, and instance.go opens and closes
// its components. config.go and settings.go define the settings. The other files adapt one
// component to the interface that another expects.
//
// The tests of this package simulate whole clusters under faults, in virtual time; see
// docs/testing.md.
package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/rondodb/rondo/cluster/history"
	"github.com/rondodb/rondo/gossip"
	"github.com/rondodb/rondo/httpapi"
	"github.com/rondodb/rondo/httpapi/port"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/peer/nodename"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// Node is one running node. It is safe for concurrent use between Open and Close.
//
// If the store must be reopened (after corruption, a failed fsync or a full disk), the node closes
// and reopens all its components within the same process, on the same addresses.
type Node struct {
	config Config
	log    *slog.Logger
	names  *nodename.Directory
	failed chan error
	secret *secret.Secret         // the cluster secret; nil if there is none
	https  *port.CertificateFiles // from --http-cert; nil if derived from the secret
	// history and standby, which owns the HTTP port, outlive a reopening of the store.
	history *history.Recorder
	standby *httpapi.Standby

	cancel     context.CancelFunc // stops supervise and the background tasks
	done       chan struct{}      // closed when supervise has ended
	background sync.WaitGroup     // the file watchers and the history recorder

	mu           sync.Mutex     // guards the fields below
	instance     *instance      // nil while the node is not open
	lastStore    *storage.Store // of the latest instance, even if that is closed
	closedReason string         // why the node is not open
	draining     bool           // Drain was called
	id           ring.NodeID
	addresses    addresses // listen addresses; for gossip, what others pass to --join
}

// New checks the configuration. It starts nothing.
func New(config Config, logger *slog.Logger) (*Node, error) {
	if err := config.validate(); err != nil {
		return nil, err
	}
	names := new(nodename.Directory)
	n := &Node{
		names:  names,
		config: config,
		log:    names.Logger(logger),
		failed: make(chan error, 1),
		done:   make(chan struct{}),
	}
	n.history = n.newHistory()
	return n, nil
}

// CheckDataFormat returns an error if dir holds data in a format that this build cannot read. It
// changes nothing.
func CheckDataFormat(dir string) error { return storage.CheckFormat(dir) }

// explainReadOnly adds the usual cause of a read-only data directory: the sandbox of the systemd
// unit, which is invisible from a shell.
func explainReadOnly(err error) error {
	if !errors.Is(err, syscall.EROFS) {
		return err
	}
	return fmt.Errorf("%w; under systemd, add the data directory to ReadWritePaths= with \"systemctl edit rondo\"", err)
}

// explainInUse adds what to do if another process has the data directory or an address.
func explainInUse(err error) error {
	switch {
	case errors.Is(err, storage.ErrLocked):
		return fmt.Errorf("%w; stop that process, or give this node its own --data (RONDO_DATA)", err)
	case strings.Contains(err.Error(), "address already in use"): // memberlist does not wrap errors
		return fmt.Errorf("%w; stop the process that listens there, or choose another address with --http, --peer or --gossip (RONDO_HTTP, RONDO_PEER, RONDO_GOSSIP)", err)
	}
	return err
}

// Open starts the node: store, listeners, membership, API. When it returns nil the node serves,
// though it may still be waiting for its ring (see Ready). After an error, everything it had opened
// is closed again.
func (n *Node) Open() (err error) {
	n.log.Info("starting Rondo", "version", Version(), "name", n.config.Name, "memory", formatSize(n.config.Memory))

	// This comes first because a missing secret file is created, possibly in the data directory.
	if err := CheckDataFormat(n.config.Data); err != nil {
		close(n.done)
		return err
	}
	if err := checkNotDuplicate(n.config.Data); err != nil {
		close(n.done)
		return err
	}
	if n.config.SecretFile != "" {
		n.secret, err = secret.Open(n.config.SecretFile, n.log)
		if err != nil {
			close(n.done)
			return err
		}
	}
	if n.config.HTTPCert != "" {
		n.https, err = port.LoadCertificate(n.config.HTTPCert, n.config.HTTPKey, n.log)
		if err != nil {
			close(n.done)
			return err
		}
	}
	if err := n.openStandby(); err != nil {
		close(n.done)
		return explainInUse(err)
	}
	in := n.newInstance(map[storage.ReopenCause]int{})
	err = in.open()
	if err != nil && in.store != nil {
		select {
		// A component found corruption during startup. The next open salvages the store.
		case why := <-in.store.Broken():
			n.log.Error("reopening the store", "reason", why, "error", err)
			in = n.newInstance(map[storage.ReopenCause]int{why.Cause: 1})
			err = in.open()
		default:
		}
	}
	if err != nil {
		close(n.done)
		return errors.Join(explainInUse(explainReadOnly(err)), n.standby.Close())
	}
	n.setInstance(in)
	n.openHistory(in)
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	if n.secret != nil {
		n.background.Go(func() { n.secret.WatchFile(ctx) })
	}
	if n.https != nil {
		n.background.Go(func() { n.https.ReloadLoop(ctx) })
	}
	n.background.Go(func() { n.history.Run(ctx) })
	go n.supervise(ctx, in)
	return nil
}

// openStandby opens the HTTP port, so that /livez responds however long the store takes to open.
func (n *Node) openStandby() error {
	advertisedHost, _, err := parseAdvertise(n.config.Advertise)
	if err != nil {
		return err
	}
	unopened := n.newInstance(nil)
	listener, err := unopened.listen(n.config.HTTP, "http")
	if err != nil {
		return err
	}
	names := append([]string{n.config.Name, advertisedHost}, n.config.HTTPNames...)
	n.standby = httpapi.NewStandby(listener, Version(), unopened.httpsCertificateSource(names), n.log)
	return nil
}

// setInstance makes an instance the current one. Ports that the system has assigned are kept for
// later instances.
func (n *Node) setInstance(in *instance) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.draining {
		in.drain()
	}
	n.instance = in
	n.lastStore = in.store
	n.closedReason = ""
	n.id = in.store.NodeID()
	n.addresses = addresses{in.bound.http, in.bound.peer, in.members.GossipAddr()}
	n.config.HTTP = n.addresses.http
	n.config.Peer = n.addresses.peer
	if host, free := strings.CutSuffix(n.config.Gossip, ":0"); free {
		n.config.Gossip = host + n.addresses.gossip[strings.LastIndex(n.addresses.gossip, ":"):]
	}
}

// checkDirectory returns an error if the data directory was emptied or replaced since the store was
// last opened.
func (n *Node) checkDirectory() error {
	n.mu.Lock()
	store := n.lastStore
	n.mu.Unlock()
	if store == nil {
		return nil
	}
	return store.CheckDirectory()
}

// supervise reopens the node whenever necessary, until ctx ends, a listener fails, or the data
// directory is lost.
func (n *Node) supervise(ctx context.Context, in *instance) {
	defer close(n.done)
	for in != nil {
		select {
		case <-ctx.Done():
			return
		case err := <-in.failed:
			n.failed <- err
			return
		case why := <-in.store.Broken():
			in = n.reopen(ctx, in, why.Cause, why)
		case own := <-in.addressChanged:
			in = n.reopen(ctx, in, 0, errors.New("the node's address is "+own+", not the advertised one"))
		case loss := <-in.lossToAccept:
			n.mu.Lock()
			n.config.AcceptLoss = loss
			n.mu.Unlock()
			in = n.reopen(ctx, in, 0, errors.New("the operator accepted data loss "+loss))
		}
	}
}

// reopen closes an instance and opens the next, retrying with backoff. It returns nil if ctx ends
// first, or if the data directory is gone or a duplicate. cause is 0 if nothing is wrong with the store.
func (n *Node) reopen(ctx context.Context, in *instance, cause storage.ReopenCause, why error) *instance {
	n.log.Error("reopening the store", "reason", why)
	reopened := maps.Clone(in.reopened)
	reopened[cause]++
	// Opening needs space for the contents of the journal. Reads continue while the node waits.
	if cause == storage.DiskFull && !n.awaitDiskSpace(ctx, in) {
		return nil
	}
	if cause == storage.DiskFailed || cause == storage.DiskFull || cause == storage.Corruption {
		in.members.SetDiskFailed()
	}
	n.mu.Lock()
	n.instance = nil
	n.closedReason = "the store is being reopened: " + why.Error()
	n.mu.Unlock()
	n.standby.Resume()
	stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), reopenDrain)
	if err := in.close(stop); err != nil {
		n.log.Info("the node did not close cleanly, which is expected here", "error", err)
	}
	cancel()
	if err := n.checkDirectory(); err != nil {
		// The directory may be half deleted, half restored or another node's. Exiting would be no safer
		// than reopening, because a service manager would restart the node at once.
		n.log.Error("the node has lost its data directory and stays offline: stop it, put the directory back or empty it completely, and start it again", "error", err)
		n.mu.Lock()
		n.closedReason = err.Error()
		n.mu.Unlock()
		return nil
	}
	backoff := pacing.Backoff{Initial: reopenFirst, Max: reopenLast}
	for {
		next := n.newInstance(reopened)
		err := next.open()
		if err == nil {
			n.setInstance(next)
			return next
		}
		if errors.Is(err, gossip.ErrDuplicate) {
			n.failed <- err
			return nil
		}
		pause := backoff.Next()
		n.log.Error("cannot reopen the node; retrying", "in", pause, "error", err)
		n.mu.Lock()
		n.closedReason = "cannot reopen the store: " + err.Error()
		n.mu.Unlock()
		if !sleep(ctx, pause) {
			return nil
		}
	}
}

// Timing of a reopening.
const (
	reopenDrain            = 5 * time.Second        // for requests in flight
	reopenFirst            = 200 * time.Millisecond // the first delay of the backoff
	reopenLast             = 8 * time.Second
	diskSpaceCheckInterval = 2 * time.Second // between checks of a full disk
)

// awaitDiskSpace waits until there is enough space to reopen the store. It returns false if ctx
// ends first.
// It also returns true if the data directory is lost, or its volume has failed.
func (n *Node) awaitDiskSpace(ctx context.Context, in *instance) bool {
	n.log.Error("the disk is full: writes are refused until space is freed", "data", n.config.Data)
	backoff := pacing.Backoff{Initial: diskSpaceCheckInterval, Max: reopenLast}
	for pause := backoff.Next(); sleep(ctx, pause); {
		if n.checkDirectory() != nil {
			return true // no amount of space helps; reopen reports it
		}
		err := in.store.Space().ProbeSpace()
		// A volume that has failed as well must be mounted again, for which the store must be closed.
		if err == nil || errors.Is(err, syscall.EROFS) || errors.Is(err, syscall.EIO) {
			return true
		}
		if !errors.Is(err, storage.ErrFull) {
			pause = backoff.Next()
			n.log.Error("the volume has free space but files cannot be created: check its quota and inodes", "error", err)
		}
	}
	return false
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool { return pacing.Sleep(ctx, d) == nil }

// Drain makes the node report that it is not ready, and ask clients to close their connections. It
// keeps serving until Close.
func (n *Node) Drain() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.draining = true
	if n.instance != nil {
		n.instance.drain()
	}
}

// Failed returns a channel that yields an error when a listener has failed, or another process has
// this node's ID. The node must then be closed.
func (n *Node) Failed() <-chan error { return n.failed }

// Close stops the node: it tells the others, stops accepting requests, finishes those in flight
// until ctx ends, and flushes. It returns when every goroutine that Open started has ended.
func (n *Node) Close(ctx context.Context) (err error) {
	if n.cancel != nil {
		n.cancel()
		// This comes first, so that clients connect to other nodes during the shutdown.
		portErr := n.standby.Close()
		defer func() { err = errors.Join(err, portErr) }()
	}
	n.background.Wait()
	select {
	case <-n.done:
	case <-ctx.Done():
		return fmt.Errorf("stop node: its store is still being opened: %w", ctx.Err())
	}
	n.mu.Lock()
	in := n.instance
	n.instance = nil
	n.closedReason = "the node is stopping"
	n.mu.Unlock()
	if in == nil {
		return n.checkDirectory()
	}
	return in.close(ctx)
}

// Name returns the node's name.
func (n *Node) Name() string { return n.config.Name }

// ID is the node's identity.
func (n *Node) ID() ring.NodeID {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.id
}

// currentInstance returns the current instance, or nil while the node is not open.
func (n *Node) currentInstance() *instance {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.instance
}

// HTTPAddr returns the address that the API is bound to.
func (n *Node) HTTPAddr() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.addresses.http
}

// GossipAddr returns the address that membership is bound to: what others pass to --join.
func (n *Node) GossipAddr() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.addresses.gossip
}

// Ready reports whether the node is in the ring and can serve; if not, why.
func (n *Node) Ready() (bool, string) {
	n.mu.Lock()
	in := n.instance
	why := n.closedReason
	n.mu.Unlock()
	if in == nil {
		return false, why
	}
	return in.Ready()
}
