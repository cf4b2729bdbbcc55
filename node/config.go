package node

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/gossip"
	"github.com/rondodb/rondo/httpapi"
	"github.com/rondodb/rondo/internal/logqueue"
	"github.com/rondodb/rondo/node/provision"
	"github.com/rondodb/rondo/ring"
)

// Config configures one node. The zero value of a field selects its default. Settings describes the
// corresponding flags.
type Config struct {
	Data    string // directory for the node's identity and data
	Name    string // unique in the cluster; the node's identity is the ID stored in Data
	Cluster string // nodes with different cluster names never join each other

	HTTP      string   // listen address of the API, host:port; port 0 picks a free one
	HTTPNames []string // additional host names of the API; see httpapi.Config
	HTTPCert  string   // file with the TLS certificate; "" derives one from the cluster secret
	HTTPKey   string   // file with the private key of HTTPCert
	PlainHTTP bool     // accept unencrypted HTTP from other machines even if there is a secret
	Peer      string   // listen address for replication traffic, host:port (TCP)
	Gossip    string   // listen address for membership gossip, host:port (TCP and UDP)
	Advertise string   // host, or host:http,peer,gossip, for others to dial; "" = listen address

	CORSOrigins    []string       // origins of the web pages that may use the API
	TrustedProxies []netip.Prefix // networks from which X-Forwarded-For names the client in logs

	Join     []string // gossip addresses or DNS names of seed nodes
	Founders []string // names of the nodes that bootstrap the first ring together
	Region   string   // data center; fixed once the node is a member
	Zone     string   // failure domain within the region
	Weight   int      // share of partitions relative to other nodes

	SecretFile string // file with the cluster secret; "" = no secret
	Insecure   bool   // accept nodes and clients that do not have the cluster secret
	Anonymous  string // access of unauthenticated requests: auto, none, read, write or admin

	AdminPasswordFile string // file with the password of the user admin; "" = none
	ProvisionFile     string // file with buckets and users to create; "" = none

	// EncryptedDisks is set if the operator has declared that all nodes store their data on encrypted disks.
	EncryptedDisks bool

	Partitions int   // a power of two; fixed when the cluster is created
	MaxValue   int64 // maximum size of a value, in bytes
	Memory     int64 // bytes of memory for which the node is sized; 0 = automatic
	Cache      int64 // maximum size of the object cache, in bytes; 0 = automatic
	Reserve    int64 // bytes of disk space that client writes must leave free; 0 = automatic
	HintLimit  int64 // maximum bytes of hints per target node; 0 = automatic

	// AutoJoin is whether a new node joins an existing ring automatically. It is the string "true"
	// or "false", so that the zero value can select the default, which is true.
	AutoJoin string

	// AutoReplace is how long a member must be dead before a new node with the same name replaces
	// it. A negative value disables automatic replacement.
	AutoReplace time.Duration

	// AutoRemove is how long a member must be dead before it is removed and its data re-replicated.
	// A negative value disables automatic removal.
	AutoRemove time.Duration

	// Repair selects the background repair tasks: all, none, or a comma-separated list of exchange,
	// hints, collect and verify.
	Repair string

	// DrainDelay is how long the program that runs the node should keep it serving after it has
	// begun to report "not ready", before it calls Close. A negative value means no delay.
	DrainDelay time.Duration

	BackupTo           string        // directory or S3 URL of the cluster's own backups; "" = none
	BackupInterval     time.Duration // of scheduled backups; negative = none
	BackupTime         string        // time of day of scheduled backups, as HH:MM in UTC; "" = midnight
	BackupConsistent   bool          // see api.BackupRequest.Consistent; for scheduled backups
	BackupMaxPause     string        // has no effect
	BackupKeep         []string      // retention rules; none = keep all backups
	BackupUsers        bool          // backups may store password hashes unsealed
	BackupEncryptTo    []string      // age public keys
	BackupIdentityFile string        // file with an age private key, for restores

	// AcceptLoss is the ID of a data loss. The node gives up the lost data that no other replica has.
	AcceptLoss string

	// Pipelines says on which connections clients may open a pipeline: direct, proxied or off.
	Pipelines string

	Audit     string        // requests in the audit log: none, changes, writes or all
	Slow      time.Duration // threshold of the slow request log; negative = disabled
	LogLevel  string        // debug, info, warn or error
	LogFormat string        // text or json

	// LogQueue is the queue behind the node's logger, for its metrics. It may be nil.
	LogQueue *logqueue.Queue

	// UnknownVariables names the environment variables that look like settings but are none, each with
	// a suggestion. The health report shows them, so they must not include values.
	UnknownVariables []string

	sources map[string]string // origin of each setting, by name: flag, env, file or default
	machine hostEnvironment

	provisioning provision.Spec // from ProvisionFile and AdminPasswordFile; validate reads them
}

// hostEnvironment is the node's access to its host. Simulations replace it.
type hostEnvironment struct {
	listen func(network, addr string) (net.Listener, error)
	now    func() time.Time // wall clock for the timestamps of writes

	// adjust receives a pointer to the configuration of each component before the component is
	// created, and may modify it.
	adjust func(componentConfig any)
}

func realMachine() hostEnvironment {
	return hostEnvironment{listen: net.Listen, now: time.Now, adjust: func(any) {}}
}

// applyConfigHook returns the configuration of a component after applying m.adjust to it.
func applyConfigHook[C any](m hostEnvironment, componentConfig C) C {
	m.adjust(&componentConfig)
	return componentConfig
}

// Limits of the configuration.
const (
	maxValueLimit = 32 << 20 // upper bound of Config.MaxValue, in bytes
	minCache      = 1 << 20  // lower bound of Config.Cache, in bytes
	maxClients    = 10_000   // connection limit of the HTTP API
)

// validate applies the defaults and rejects invalid values. Its errors say how to fix the problem.
func (c *Config) validate() error {
	if err := c.applyDefaults(); err != nil {
		return err
	}
	if len(c.Name) > ring.MaxName || len(c.Zone) > ring.MaxName || len(c.Cluster) > ring.MaxName {
		return fmt.Errorf("--name, --zone and --cluster are at most %d bytes each", ring.MaxName)
	}
	if err := CheckRegionName(c.Region); err != nil {
		return fmt.Errorf("--region %w", err)
	}
	if c.Partitions&(c.Partitions-1) != 0 {
		return fmt.Errorf("--partitions %d is not a power of two", c.Partitions)
	}
	if c.MaxValue > maxValueLimit {
		return fmt.Errorf("--max-value %s is more than the limit of %s", formatSize(c.MaxValue), formatSize(maxValueLimit))
	}
	if _, _, err := parseAdvertise(c.Advertise); err != nil {
		return fmt.Errorf("--advertise %w", err)
	}
	if (c.HTTPCert == "") != (c.HTTPKey == "") {
		return errors.New("--http-cert and --http-key must be set together")
	}
	if _, err := c.backupSettings(); err != nil {
		return err
	}
	if err := c.validateFounders(); err != nil {
		return err
	}
	spec, err := provision.Load(c.ProvisionFile, c.AdminPasswordFile)
	if err != nil {
		return err
	}
	c.provisioning = spec
	return c.validateAddresses()
}

// CheckProvisioning returns the errors of the entries in ProvisionFile that a node would skip as
// invalid. The Config must come from LoadConfig.
func (c *Config) CheckProvisioning() error { return c.provisioning.Check() }

// validateFounders rejects a list with which the node would wait forever.
func (c *Config) validateFounders() error {
	for i, name := range c.Founders {
		_, err := strconv.Atoi(name)
		isCount := err == nil && len(c.Founders) == 1 && name != c.Name
		isAddress := gossip.CheckAddr(name) == nil && !slices.Contains(c.Founders, c.Name)
		if isCount || isAddress || len(name) > ring.MaxName {
			return fmt.Errorf("--founders %q: list the --name of each of the cluster's first nodes, such as n1,n2,n3", name)
		}
		if slices.Contains(c.Founders[:i], name) {
			return fmt.Errorf("--founders lists %s twice: give each node its own --name", name)
		}
	}
	return nil
}

// applyDefaults gives every field that has its zero value the default of its setting.
func (c *Config) applyDefaults() error {
	zeroSettings := Settings()
	for i, setting := range c.settings() {
		zero := zeroSettings[i].value.get()
		hasDefault := setting.Default != "" && setting.Default != zero
		if !hasDefault || setting.value.get() != zero {
			continue
		}
		if err := setting.value.set(setting.Default); err != nil {
			return fmt.Errorf("default of --%s: %w", setting.Name, err)
		}
	}

	if c.Name == "" {
		host, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("find the host name: %w; set --name", err)
		}
		c.Name = host
	}
	if err := c.planMemory(); err != nil {
		return err
	}
	if c.machine.now == nil {
		c.machine = realMachine()
	}
	return nil
}

// validateAddresses checks the listen and seed addresses. It refuses to expose a node without a
// cluster secret to the network, unless the operator has set --insecure.
func (c *Config) validateAddresses() error {
	listeners := []struct{ flag, addr string }{{"http", c.HTTP}, {"peer", c.Peer}, {"gossip", c.Gossip}}
	for _, listener := range listeners {
		if err := gossip.CheckAddr(listener.addr); err != nil {
			return fmt.Errorf("--%s %w", listener.flag, err)
		}
		if c.SecretFile == "" && !c.Insecure && !isLoopback(listener.addr) {
			return fmt.Errorf("--%s %s is not a loopback address, and the cluster has no secret: use --secret-file FILE with the same file on every node (the first node creates it), or --insecure if everyone on that network may read and write all data", listener.flag, listener.addr)
		}
	}
	for _, addr := range c.Join {
		if err := gossip.CheckAddr(addr); err != nil {
			return fmt.Errorf("--join %w; use gossip addresses, such as n1:7072", err)
		}
	}
	return nil
}

// AcceptsUnauthenticated reports whether the node accepts nodes and clients that do not have the
// cluster secret: either there is none, or --insecure is set, as it is while a secret is being
// rolled out.
func (c *Config) AcceptsUnauthenticated() bool { return c.SecretFile == "" || c.Insecure }

// acceptsPlainHTTP reports whether other machines may use the API without TLS.
func (c *Config) acceptsPlainHTTP() bool { return c.PlainHTTP || c.AcceptsUnauthenticated() }

// anonymousAccess returns the access that unauthenticated requests have, or 0 for none.
func (c *Config) anonymousAccess() auth.Action {
	switch c.Anonymous {
	case "none":
		return 0
	case "read":
		return auth.Read
	case "write":
		return auth.Write
	case "admin":
		return auth.Admin
	}
	if c.AcceptsUnauthenticated() { // "auto"
		return auth.Admin
	}
	return 0
}

// isRepairTaskDisabled reports whether --repair disables a background task, one of repairTasks.
func (c *Config) isRepairTaskDisabled(task string) bool {
	return c.Repair != "all" && !strings.Contains(c.Repair, task)
}

// pipelineMode returns on which connections clients may open a pipeline.
func (c *Config) pipelineMode() httpapi.PipelineMode {
	switch c.Pipelines {
	case "proxied":
		return httpapi.PipelinesProxied
	case "off":
		return httpapi.PipelinesOff
	}
	return httpapi.PipelinesDirect
}

// auditLevel returns which requests the audit log records.
func (c *Config) auditLevel() httpapi.AuditLevel {
	switch c.Audit {
	case "none":
		return httpapi.AuditNone
	case "writes":
		return httpapi.AuditWrites
	case "all":
		return httpapi.AuditAll
	}
	return httpapi.AuditChanges
}

// isLoopback reports whether only this machine can reach addr.
func isLoopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	if host == "localhost" {
		return true
	}
	ip := net.ParseIP(host)
	return ip != nil && ip.IsLoopback()
}

// CheckRegionName returns an error if name is not a valid region name.
func CheckRegionName(name string) error {
	if !regionName.MatchString(name) {
		return fmt.Errorf("%q: use 1 to 32 letters, digits, dots, dashes and underscores, beginning with a letter or digit", name)
	}
	return nil
}

// regionName matches valid region names. They appear in commands, metrics and gossip metadata.
var regionName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,31}$`)
