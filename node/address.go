package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
)

// addresses holds a node's three addresses, each as host:port.
type addresses struct {
	http   string
	peer   string
	gossip string
}

// parseAdvertise parses --advertise. ports holds the HTTP, peer and gossip ports, or is nil if the
// listen ports apply.
func parseAdvertise(v string) (host string, ports []string, err error) {
	if !strings.Contains(v, ":") || net.ParseIP(v) != nil {
		return v, nil, nil
	}
	errSyntax := fmt.Errorf("%q: use a host, as in 10.0.0.1; with port mapping, add the HTTP, peer and gossip ports: 10.0.0.1:17070,17071,17072", v)
	host, list, err := net.SplitHostPort(v)
	ports = strings.Split(list, ",")
	if err != nil || host == "" || len(ports) != 3 {
		return "", nil, errSyntax
	}
	for _, port := range ports {
		number, err := strconv.ParseUint(port, 10, 16)
		if err != nil || number == 0 {
			return "", nil, errSyntax
		}
	}
	return host, ports, nil
}

// setAdvertisedAddresses sets the addresses that other nodes dial: those of --advertise, or else
// the listen addresses. A wildcard listen address is replaced by an address of this machine.
func (in *instance) setAdvertisedAddresses(ctx context.Context) error {
	advertisedHost, advertisedPorts, err := parseAdvertise(in.config.Advertise)
	if err != nil {
		return err
	}

	in.advertised = in.bound
	detectedHost := ""
	for i, address := range []*string{&in.advertised.http, &in.advertised.peer, &in.advertised.gossip} {
		host, port, err := net.SplitHostPort(*address)
		if err != nil {
			return err
		}
		isWildcard := host == "" || net.ParseIP(host).IsUnspecified()
		if isWildcard && advertisedHost == "" && detectedHost == "" {
			detectedHost, err = in.detectOwnAddress(ctx)
			if err != nil {
				return err
			}
		}
		if isWildcard {
			host = detectedHost
		}
		if advertisedPorts != nil {
			port = advertisedPorts[i]
		}
		*address = net.JoinHostPort(cmp.Or(advertisedHost, host), port)
	}
	return nil
}

// detectOwnAddress returns the address that a node with a wildcard listener advertises. It prefers
// the source address of the route to the seed nodes, because they can reach it there. Otherwise it
// takes that of the default route, or of any interface.
func (in *instance) detectOwnAddress(ctx context.Context) (string, error) {
	host, lookupErr := sourceAddress(ctx, in.config.Join)
	if host == "" {
		// These addresses are reserved for documentation, so they take the default route.
		host, _ = sourceAddress(ctx, []string{"192.0.2.1:9", "[2001:db8::1]:9"})
	}
	if host == "" {
		var err error
		host, err = interfaceAddress()
		if err != nil {
			return "", err
		}
	}
	if lookupErr != nil {
		in.log.Warn("cannot find a route to the seed nodes yet; advertising an address that may be wrong until there is one; set --advertise (RONDO_ADVERTISE) to avoid this", "address", host, "reason", lookupErr)
		in.loops.Go(func() { in.recheckOwnAddress(ctx, host) })
	}
	return host, nil
}

// interfaceAddress returns a global unicast address of this machine, preferably an IPv4 one.
func interfaceAddress() (string, error) {
	host := ""
	addrs, err := net.InterfaceAddrs()
	for _, addr := range slices.Backward(addrs) {
		network, ok := addr.(*net.IPNet)
		if !ok || !network.IP.IsGlobalUnicast() {
			continue
		}
		if host == "" || network.IP.To4() != nil {
			host = network.IP.String()
		}
	}
	if host == "" {
		return "", errors.Join(errors.New("cannot find an address to advertise for a wildcard listener: set --advertise (RONDO_ADVERTISE)"), err)
	}
	return host, nil
}

// recheckOwnAddress repeats the detection after DNS or the network was unavailable at startup. If the result
// differs from the advertised address, it has the node reopened.
func (in *instance) recheckOwnAddress(ctx context.Context, announced string) {
	for sleep(ctx, addressRecheckInterval) {
		own, lookupErr := sourceAddress(ctx, in.config.Join)
		if own != "" && own != announced {
			in.addressChanged <- own
		}
		if own != "" || lookupErr == nil {
			return
		}
	}
}

const (
	dnsTimeout             = 2 * time.Second // limits DNS lookups at startup
	addressRecheckInterval = 5 * time.Second // between attempts of recheckOwnAddress
)

// sourceAddress returns the local address of the route to the first routable target, IPv4 before
// IPv6. If there is none, it returns "", and the error of a DNS or route lookup. It sends no
// packets to the targets.
func sourceAddress(ctx context.Context, targets []string) (host string, lookupErr error) {
	dialer := net.Dialer{Deadline: time.Now().Add(dnsTimeout)}
	for _, numeric := range []bool{true, false} { // names last, because a lookup may use up the deadline
		for _, target := range targets {
			if _, err := netip.ParseAddrPort(target); (err == nil) != numeric {
				continue
			}
			var faults []error
			for _, network := range []string{"udp4", "udp6"} {
				conn, err := dialer.DialContext(ctx, network, target)
				if err != nil {
					faults = append(faults, err)
					continue
				}
				ip := conn.LocalAddr().(*net.UDPAddr).IP
				_ = conn.Close() // nothing was sent
				if ip.IsGlobalUnicast() {
					return ip.String(), nil
				}
			}
			if len(faults) == 2 {
				lookupErr = faults[0]
			}
		}
	}
	return "", lookupErr
}
