package shell

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/secret"
)

// Action is the type of cobra.Command.RunE.
type Action = func(cmd *cobra.Command, args []string) error

// ClientAction is an Action that also receives a client. It must not close the client.
type ClientAction = func(cmd *cobra.Command, args []string, c *client.Client) error

// WithClient returns an Action that runs action with a client for the nodes of --node.
func (s *Session) WithClient(action ClientAction) Action {
	return func(cmd *cobra.Command, args []string) error {
		c, err := s.Dial(1)
		if err != nil {
			return err
		}
		defer c.Close()
		return action(cmd, args, c)
	}
}

// WithFirstNode is WithClient for commands that concern one particular node. The client uses the
// first node of --node and never fails over to another one.
func (s *Session) WithFirstNode(action ClientAction) Action {
	return func(cmd *cobra.Command, args []string) error {
		s.Nodes = s.NodeList()[:1]
		return s.WithClient(action)(cmd, args)
	}
}

// Dial returns a client for the given nodes or, if there are none, for those of NodeList. It is
// configured by the global flags. The caller must close it.
func (s *Session) Dial(connections int, nodes ...Node) (*client.Client, error) {
	postponeFirstCollection()
	if s.Timeout < 0 {
		return nil, UsageError(fmt.Errorf("--timeout %v: must be more than 0", s.Timeout))
	}
	if len(nodes) == 0 {
		for _, address := range s.NodeList() {
			nodes = append(nodes, Node{URL: address})
		}
	}

	// With this typo, a command that is meant for another cluster would reach the local one.
	_, hasNodeVariable := s.Env("RONDO_NODE")
	_, hasTypo := s.Env("RONDO_NODES")
	if hasTypo && !hasNodeVariable && len(s.Nodes) == 0 {
		return nil, UsageError(errors.New("RONDO_NODES has no effect: did you mean RONDO_NODE?"))
	}

	config, err := s.ClientConfig(nodes...)
	if err != nil {
		return nil, err
	}
	config.Timeout = s.Timeout
	config.MaxInFlight = max(connections, client.DefaultMaxInFlight)
	config.UserAgent = "rondo-cli"
	config.Dial = s.DialContext
	c, err := client.New(config)
	if err != nil {
		return nil, UsageError(err)
	}
	return c, nil
}

// NodeList returns the addresses in --node, or else those in RONDO_NODE, or else the default. It
// returns at least one.
func (s *Session) NodeList() []string {
	addresses := slices.Clone(s.Nodes)
	if len(addresses) == 0 {
		list, _ := s.Env("RONDO_NODE")
		addresses = strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
	}
	if !s.defaultsToHTTPS() {
		if len(addresses) == 0 {
			return []string{client.DefaultNode}
		}
		return addresses
	}

	if len(addresses) == 0 {
		addresses = []string{strings.TrimPrefix(client.DefaultNode, "http://")}
	}
	for i, address := range addresses {
		hasScheme := strings.Contains(address, "://")
		if parsed, err := client.ParseNode(address); err == nil && !hasScheme {
			parsed.Scheme = "https"
			addresses[i] = parsed.String()
		}
	}
	return addresses
}

// ClientConfig returns a client configuration with the given nodes and the user's credentials.
//
// Anyone can advertise an address through gossip. A node at an advertised address therefore
// receives the credentials only over HTTPS, and only if its certificate is for the cluster's
// internal server name, which no public CA signs. The exception is plain HTTP to a loopback
// address.
func (s *Session) ClientConfig(nodes ...Node) (client.Config, error) {
	config, err := s.cachedCredentials()
	for _, node := range nodes {
		address, parseErr := url.Parse(node.URL)
		mustProveMembership := node.Advertised && config.User != "" && parseErr == nil && !isLocalHTTP(address)
		if !mustProveMembership {
			config.Nodes = append(config.Nodes, node.URL)
			continue
		}

		address.Scheme = "https"
		config.Nodes = append(config.Nodes, address.String())
		if config.TLS == nil {
			config.TLS = &tls.Config{}
		}
		config.TLS = config.TLS.Clone() // the cached configuration is shared
		config.TLS.ServerName = secret.ServerName
	}
	return config, err
}

// isLocalHTTP reports whether address is an unencrypted URL on this machine.
func isLocalHTTP(address *url.URL) bool {
	host := address.Hostname()
	return address.Scheme == "http" && (host == "localhost" || net.ParseIP(host).IsLoopback())
}
