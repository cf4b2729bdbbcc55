package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/magiconair/properties"
	_ "github.com/pingcap/go-ycsb/db/etcd" // registers the binding
	"github.com/pingcap/go-ycsb/pkg/ycsb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

const (
	// etcdDataFiles matches the files from which a cluster serves reads, in its directory.
	etcdDataFiles = "*/member/snap/db"

	// etcdQuota is the largest that etcd recommends. The large data set would outgrow the default.
	etcdQuota = 8 << 30
)

// etcdCluster is a cluster of etcd. Its settings are the defaults, except for limits that the
// benchmark would exceed.
type etcdCluster struct {
	members []*etcdMember
	client  *clientv3.Client // asks for the members' status, and sends the requests on many keys
	db      ycsb.DB          // go-ycsb's own binding
	gateway *gatewayBinding
}

type etcdMember struct {
	node
	logPath string
	process *os.Process
	exited  chan struct{} // closed when the process has ended
}

func startEtcd(ctx context.Context, s site) (*etcdCluster, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	c := &etcdCluster{}
	if err := c.start(ctx, s); err != nil {
		return nil, errors.Join(err, c.stop())
	}
	return c, nil
}

func (c *etcdCluster) start(ctx context.Context, s site) error {
	ports, err := proc.FreePorts(2 * clusterSize)
	if err != nil {
		return err
	}
	var names, clientURLs, peerURLs, advertisedURLs, initialCluster []string
	for i := range clusterSize {
		names = append(names, fmt.Sprintf("n%d", i+1))
		clientURLs = append(clientURLs, fmt.Sprintf("http://127.0.0.1:%d", ports[2*i]))
		peerAddr := fmt.Sprintf("127.0.0.1:%d", ports[2*i+1])
		peerURLs = append(peerURLs, "http://"+peerAddr)
		if s.link != nil {
			peerAddr, err = s.link.RelayTCP(peerAddr)
			if err != nil {
				return err
			}
		}
		advertisedURLs = append(advertisedURLs, "http://"+peerAddr)
		initialCluster = append(initialCluster, names[i]+"="+advertisedURLs[i])
	}
	for i, name := range names {
		member := &etcdMember{
			node:    node{name: name, url: clientURLs[i]},
			logPath: filepath.Join(s.dir, name+".log"),
		}
		var command []string
		if s.containers != nil {
			// Rondo sets Go's soft memory limit from that of its container, and etcd must be told.
			command = s.containers.commandPrefix(s, name, fmt.Sprintf("GOMEMLIMIT=%dMiB", s.containers.memoryMiB*4/5))
		}
		command = append(command, s.binary,
			"--name", name,
			"--data-dir", filepath.Join(s.dir, name),
			"--listen-client-urls", clientURLs[i],
			"--advertise-client-urls", clientURLs[i],
			"--listen-peer-urls", peerURLs[i],
			"--initial-advertise-peer-urls", advertisedURLs[i],
			"--initial-cluster", strings.Join(initialCluster, ","),
			fmt.Sprintf("--quota-backend-bytes=%d", etcdQuota),
			fmt.Sprintf("--max-txn-ops=%d", maxPageSize),
			// By default, a pause of five seconds ends the connections between members, and loses requests.
			"--raft-read-timeout=1h", "--raft-write-timeout=1h",
		)
		if err := member.start(command); err != nil {
			return err
		}
		c.members = append(c.members, member)
	}

	// The client would log each failed request, and the binding has no setting for that.
	if err := os.Setenv("ETCD_CLIENT_DEBUG", "error"); err != nil {
		return err
	}
	c.client, err = clientv3.New(clientv3.Config{Endpoints: clientURLs})
	if err != nil {
		return err
	}
	for _, member := range c.members {
		if err := c.waitForLeader(ctx, member); err != nil {
			return err
		}
		if s.containers != nil {
			member.pid, err = s.containers.pid(member.name)
			if err != nil {
				return err
			}
		}
	}
	// The leader is the cheapest member to ask, because it forwards nothing.
	leader, err := c.leader(ctx)
	if err != nil {
		return err
	}
	c.gateway = newGatewayBinding(leader.url)
	settings := map[string]string{"etcd.endpoints": strings.Join(clientURLs, ",")}
	c.db, err = ycsb.GetDBCreator("etcd").Create(properties.LoadMap(settings))
	return err
}

// start runs the member's process, which ends with this one.
func (m *etcdMember) start(command []string) error {
	logFile, err := os.Create(m.logPath)
	if err != nil {
		return err
	}
	defer logFile.Close()

	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdout = logFile
	cmd.Stderr = logFile
	cmd.Env = filter(os.Environ(), func(variable string) bool { return !strings.HasPrefix(variable, "ETCD_") })
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	m.process = cmd.Process
	m.pid = cmd.Process.Pid
	m.exited = make(chan struct{})
	go func() {
		_ = cmd.Wait() // it always ends by being killed
		close(m.exited)
	}()
	return nil
}

// waitForLeader returns when a member serves clients and knows a leader.
func (c *etcdCluster) waitForLeader(ctx context.Context, member *etcdMember) error {
	for {
		attemptCtx, cancel := context.WithTimeout(ctx, 250*time.Millisecond)
		status, err := c.client.Status(attemptCtx, member.url)
		cancel()
		if err == nil && status.Leader != 0 {
			return nil
		}
		select {
		case <-member.exited:
			output, err := os.ReadFile(member.logPath)
			return errors.Join(fmt.Errorf("%s has ended before it was ready; its output:\n%s", member.name, output), err)
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("%s has no leader: %w", member.name, ctx.Err()), err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func (c *etcdCluster) binding(kind clientKind, set *dataSet) binding {
	if kind == plainHTTP {
		gateway := *c.gateway
		gateway.table = set.name
		return &gateway
	}
	return grpcBinding{DB: c.db, client: c.client, table: set.name}
}

func (c *etcdCluster) nodes() []node {
	var nodes []node
	for _, member := range c.members {
		nodes = append(nodes, member.node)
	}
	return nodes
}

func (c *etcdCluster) leader(ctx context.Context) (node, error) {
	for _, member := range c.members {
		status, err := c.client.Status(ctx, member.url)
		if err != nil {
			return node{}, err
		}
		if status.Leader == status.Header.MemberId {
			return member.node, nil
		}
	}
	return node{}, errors.New("no member is the leader")
}

// stop also accepts a cluster that has only partly started.
func (c *etcdCluster) stop() error {
	var errs []error
	if c.db != nil {
		errs = append(errs, c.db.Close())
	}
	if c.gateway != nil {
		errs = append(errs, c.gateway.Close())
	}
	if c.client != nil {
		errs = append(errs, c.client.Close())
	}
	for _, member := range c.members {
		err := member.process.Kill()
		if err != nil && !errors.Is(err, os.ErrProcessDone) {
			errs = append(errs, err)
			continue
		}
		<-member.exited
	}
	return errors.Join(errs...)
}

// grpcBinding adds the requests on many keys to go-ycsb's binding for etcd.
type grpcBinding struct {
	ycsb.DB
	client *clientv3.Client
	table  string
}

func (b grpcBinding) getRange(ctx context.Context, start, end string, limit int) ([][]byte, error) {
	response, err := b.client.Get(ctx, string(etcdKey(b.table, start)), clientv3.WithRange(string(etcdKey(b.table, end))), clientv3.WithLimit(int64(limit)))
	if err != nil {
		return nil, err
	}
	var values [][]byte
	for _, pair := range response.Kvs {
		values = append(values, pair.Value)
	}
	return values, nil
}

// getAll reads the keys in a transaction, which is etcd's only request for several separate keys.
func (b grpcBinding) getAll(ctx context.Context, keys []string) ([][]byte, error) {
	var gets []clientv3.Op
	for _, key := range keys {
		gets = append(gets, clientv3.OpGet(string(etcdKey(b.table, key))))
	}
	response, err := b.client.Txn(ctx).Then(gets...).Commit()
	if err != nil {
		return nil, err
	}
	var values [][]byte
	for _, result := range response.Responses {
		for _, pair := range result.GetResponseRange().GetKvs() {
			values = append(values, pair.Value)
		}
	}
	return values, nil
}

func (b grpcBinding) putAll(ctx context.Context, records []record) error {
	return b.commit(ctx, records)
}

func (b grpcBinding) commit(ctx context.Context, records []record) error {
	var puts []clientv3.Op
	for _, r := range records {
		puts = append(puts, clientv3.OpPut(string(etcdKey(b.table, r.key)), string(r.value)))
	}
	_, err := b.client.Txn(ctx).Then(puts...).Commit()
	return err
}
