//go:build !linux

package peer

import "net"

// There is no user timeout here, so only pings detect a vanished peer.
func setUserTimeout(*net.TCPConn) error { return nil }

// segmentSize returns enough bytes to fill a packet of any connection.
func segmentSize(net.Conn) (int, error) { return maxProbeSize, nil }
