package peer

import (
	"net"
	"runtime"
)

// setSocketOptions enables TCP keepalive and the user timeout, so that the kernel detects a
// vanished peer. It does nothing for connections that are not TCP.
func setSocketOptions(nc net.Conn) error {
	tc, ok := nc.(*net.TCPConn)
	if !ok {
		return nil
	}
	err := tc.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: tcpTimeout, Interval: tcpTimeout / 3, Count: 3})
	// Some versions of Windows lack these options. Pings detect a vanished peer there.
	if err != nil && runtime.GOOS != "windows" {
		return err
	}
	return setUserTimeout(tc)
}
