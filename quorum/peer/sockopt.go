package peer

import (
	"net"
	"runtime"
)

// tune makes the kernel probe whether the other end has vanished. It leaves connections that are
// not TCP as they are.
func tune(nc net.Conn) error {
	tc, ok := nc.(*net.TCPConn)
	if !ok {
		return nil
	}
	// Some versions of Windows lack these options. Pings detect a vanished peer there.
	if err := tc.SetKeepAliveConfig(net.KeepAliveConfig{
		Enable: true, Idle: userTimeout, Interval: userTimeout / 3, Count: 3,
	}); err != nil && runtime.GOOS != "windows" {
		return err
	}
	return setUserTimeout(tc)
}
