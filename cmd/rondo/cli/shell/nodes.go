package shell

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
)

// defaultQueryTimeout limits the wait for each of several nodes if --timeout is not set, so that
// one hung node does not delay the responses of the others for long.
const defaultQueryTimeout = 4 * time.Second

// Node is a node that a command queries.
type Node struct {
	Name string `json:"node"`
	URL  string `json:"-"`

	// ID is set if URL may lead to another node, which then relays the requests.
	ID string `json:"-"`

	// Advertised is true if URL comes from the cluster's member list and not from the user. Such an
	// address is not trusted; see Session.ClientConfig.
	Advertised bool `json:"-"`

	// Err is why the node cannot be queried, or why the query failed.
	Err error `json:"-"`
}

// NodeResponse is the result of querying one node.
type NodeResponse[T any] struct {
	Node
	Error    string `json:"error,omitempty"`  // the text of Err, for JSON
	Response T      `json:"answer,omitempty"` // valid if Err is nil
}

// NodeQuery sends one request to the node that the client is connected to.
type NodeQuery[T any] = func(context.Context, *client.Client) (T, error)

// AddAllFlag adds the flags --all and --output to a command and its subcommands.
func (s *Session) AddAllFlag(cmd *cobra.Command) {
	cmd.PersistentFlags().BoolVar(&s.All, "all", false, "apply to every member, not only to the node given by --node")
	s.AddOutputFlag(cmd.PersistentFlags(), "table", "json")
}

// TargetNodes returns the first node of --node that responds or, if allMembers is true, every ring
// member that this node knows. All are reached through the address that has responded, and are
// identified by ID, because that address may be a load balancer.
func (s *Session) TargetNodes(ctx context.Context, allMembers bool) ([]Node, error) {
	c, err := s.Dial(1)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	c = c.Prefer(0)
	self, err := admin.NodeStatus(ctx, c)
	if err != nil {
		return nil, err
	}
	if !allMembers {
		return []Node{{Name: self.Name, URL: self.From, ID: self.ID}}, nil
	}

	cluster, err := admin.Cluster(ctx, c)
	if err != nil {
		return nil, err
	}
	var nodes []Node
	for _, member := range cluster.Members {
		if member.State != "none" || member.ID == self.ID {
			nodes = append(nodes, Node{Name: member.Name, URL: self.From, ID: member.ID})
		}
	}
	return nodes, nil
}

// DialNode returns a client for requests about one node. The caller must close it.
func (s *Session) DialNode(node Node) (*client.Client, error) {
	if node.Err != nil {
		return nil, node.Err
	}
	c, err := s.Dial(1, node)
	if err != nil || node.ID == "" {
		return c, err
	}
	return c.About(node.ID), nil
}

// DialResponsiveNode returns a client that starts with the first node of --node that responds. A ring
// change is not retried after a timeout, so it must not be sent to a node that hangs.
//
// If region is not empty, a member of that region is preferred. If no node responds, the result is
// c, which must be a client for all nodes of --node.
func (s *Session) DialResponsiveNode(ctx context.Context, c *client.Client, region string) *client.Client {
	addresses := s.NodeList()
	if len(addresses) == 1 {
		return c
	}

	var probes sync.WaitGroup
	defer probes.Wait()
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(s.Timeout, defaultQueryTimeout))
	defer cancel()
	results := make([]chan *api.Node, len(addresses)) // each receives nil if the node does not respond
	for i, address := range addresses {
		results[i] = make(chan *api.Node, 1)
		probes.Go(func() {
			status, _ := queryNode(ctx, s, Node{URL: address}, admin.NodeStatus)
			results[i] <- status
		})
	}

	var responsive []int
	for i, result := range results {
		status := <-result
		if status == nil {
			continue
		}
		isMemberOfRegion := status.Region == region && status.Partitions > 0
		if region == "" || isMemberOfRegion {
			return c.Prefer(i)
		}
		responsive = append(responsive, i)
	}
	if len(responsive) == 0 {
		return c
	}
	return c.Prefer(responsive[0])
}

// QueryNodes queries nodes in parallel, and returns one result for each, in order. The error of
// each node is in its result. If all nodes fail, QueryNodes also returns the first error.
func QueryNodes[T any](ctx context.Context, s *Session, nodes []Node, query NodeQuery[T]) ([]NodeResponse[T], error) {
	if s.Timeout == 0 && len(nodes) > 1 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, defaultQueryTimeout)
		defer cancel()
	}

	responses := make([]NodeResponse[T], len(nodes))
	var queries sync.WaitGroup
	for i, node := range nodes {
		queries.Go(func() {
			r := &responses[i]
			r.Node = node
			r.Response, r.Err = queryNode(ctx, s, node, query)
			if r.Err != nil {
				r.Error = r.Err.Error()
			}
		})
	}
	queries.Wait()

	var firstErr error
	for _, r := range responses {
		if r.Err == nil {
			return responses, nil
		}
		firstErr = cmp.Or(firstErr, r.Err)
	}
	return responses, firstErr
}

// queryNode connects to one node and runs a query on it.
func queryNode[T any](ctx context.Context, s *Session, node Node, query NodeQuery[T]) (response T, err error) {
	c, err := s.DialNode(node)
	if err != nil {
		return response, err
	}
	defer c.Close()

	response, err = query(ctx, c)
	if node.Advertised && errors.As(err, new(*tls.CertificateVerificationError)) {
		err = fmt.Errorf("the password was not sent, because the node's certificate is not from the cluster's CA: use --ca with the output of \"rondo ca\": %w", err)
	}
	return response, err
}

// QueryAction returns an Action that queries one node, or every member with --all, and prints the
// responses with format. The exit code is ExitUnavailable if some of the nodes did not respond.
func QueryAction[T any](s *Session, query NodeQuery[T], format func([]NodeResponse[T]) string) Action {
	return func(cmd *cobra.Command, _ []string) error {
		nodes, err := s.TargetNodes(cmd.Context(), s.All)
		if err != nil {
			return err
		}
		responses, err := QueryNodes(cmd.Context(), s, nodes, query)
		if err != nil {
			return err
		}

		var document any = responses[0].Response
		if s.All {
			document = map[string]any{"nodes": responses}
		}
		nodeErrors := NodeErrorsText(responses)
		if err := s.PrintResult(document, format(responses)+nodeErrors); err != nil {
			return err
		}
		if nodeErrors != "" {
			return SilentExitError(ExitUnavailable)
		}
		return nil
	}
}

// NodeErrorsText returns one line for each node whose query failed.
func NodeErrorsText[T any](responses []NodeResponse[T]) string {
	text := ""
	for _, r := range responses {
		if r.Err != nil {
			text += fmt.Sprintf("No response from %s: %v\n", Quote(r.Name), r.Err)
		}
	}
	return text
}
