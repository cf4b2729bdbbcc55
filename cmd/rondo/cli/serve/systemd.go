package serve

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/node"
)

const (
	statusInterval = time.Second // between checks of the node's readiness
	notifyTimeout  = time.Second
	maxStatusBytes = 1000 // systemd ignores messages of more than 4 KiB
)

// reportToSystemd tells systemd that an open node has started, and keeps the text of "systemctl status"
// current until stop is called. It does nothing if socket is empty.
//
// The start does not wait until the node is ready for clients. That depends on other nodes, which an
// operator may start only after "systemctl start" has returned on this one.
func reportToSystemd(socket string, n *node.Node, logger *slog.Logger) (stop func()) {
	if socket == "" {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var loop sync.WaitGroup
	loop.Go(func() { runNotifyLoop(ctx, socket, n, logger) })
	return func() {
		cancel()
		loop.Wait()
	}
}

// runNotifyLoop sends the node's status whenever it changes, until ctx ends. Each message includes
// READY=1, because systemd waits for that without a time limit, and an earlier one may have failed.
func runNotifyLoop(ctx context.Context, socket string, n *node.Node, logger *slog.Logger) {
	var warnOnce sync.Once
	reported := ""
	for {
		if status := serviceStatus(n); status != reported {
			if err := notify(socket, "READY=1\nSTATUS="+status); err != nil {
				warnOnce.Do(func() { logger.Warn("cannot notify systemd; retrying", "error", err) })
			} else {
				reported = status
			}
		}
		if pacing.Sleep(ctx, statusInterval) != nil {
			return
		}
	}
}

// serviceStatus describes the node's readiness in one line of UTF-8.
func serviceStatus(n *node.Node) string {
	ready, reason := n.Ready()
	if ready {
		return "ready"
	}
	reason = strings.ToValidUTF8(reason[:min(len(reason), maxStatusBytes)], "")
	return "not ready: " + strings.ReplaceAll(reason, "\n", " ")
}

// notify sends one message of the protocol that sd_notify(3) describes.
func notify(socket, message string) error {
	conn, err := net.Dial("unixgram", socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetWriteDeadline(time.Now().Add(notifyTimeout)); err != nil {
		return err
	}
	_, err = conn.Write([]byte(message))
	return err
}
