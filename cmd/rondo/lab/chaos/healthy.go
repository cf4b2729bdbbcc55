package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// waitHealthy waits until every node is ready and sees all others alive. It is no error if ctx ends
// first.
func (c *Chaos) waitHealthy(ctx context.Context) error {
	limit, cancel := context.WithTimeout(ctx, healTimeout)
	defer cancel()
	for _, p := range c.config.Nodes {
		err := c.waitUntilSeesAllAlive(limit, p)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("wait for all nodes to be healthy: %w\n%s", err, p.LogTail(logTailLines))
		}
	}
	return nil
}

// waitUntilSeesAllAlive waits until one node is ready and sees all others alive.
func (c *Chaos) waitUntilSeesAllAlive(ctx context.Context, p *proc.Process) error {
	if err := p.WaitReady(ctx); err != nil {
		return err
	}
	for {
		missing := c.checkSeesAllAlive(ctx, p)
		if missing == nil {
			return nil
		}
		if !sleep(ctx, pollInterval) {
			return fmt.Errorf("%s has not seen all nodes alive after %v: %w", p.Name, healTimeout, missing)
		}
		if !p.Running() {
			return fmt.Errorf("%s ended unexpectedly", p.Name)
		}
	}
}

// checkSeesAllAlive returns an error that lists the nodes that one node does not see alive; nil =
// none.
func (c *Chaos) checkSeesAllAlive(ctx context.Context, p *proc.Process) error {
	config, err := p.Client()
	if err != nil {
		return err
	}
	config.Timeout = requestTimeout
	config.UserAgent = "rondo-chaos"
	api, err := client.New(config)
	if err != nil {
		return err
	}
	defer api.Close()
	cluster, err := admin.Cluster(ctx, api)
	if err != nil {
		return err
	}
	health := map[string]string{}
	for _, m := range cluster.Members {
		health[m.Name] = m.Health
	}
	var down []string
	for _, p := range c.config.Nodes {
		if h := cmp.Or(health[p.Name], "unknown"); h != "alive" {
			down = append(down, p.Name+" "+h)
		}
	}
	if down == nil {
		return nil
	}
	return errors.New(strings.Join(down, ", "))
}
