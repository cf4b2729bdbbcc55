package node

import (
	"strings"
	"time"

	"github.com/rondodb/rondo/httpapi"
	"github.com/rondodb/rondo/ring"
)

// Setting describes one configuration value. It can be set with the flag --Name, the environment
// variable RONDO_NAME, or the key Name in the configuration file.
type Setting struct {
	Name        string
	Group       string // title of its section in "rondo serve --help", the manual page and docs/settings.md
	Placeholder string // stands for the value in help texts, such as FILE; "" for a boolean
	Default     string // in the syntax of the flag; "" if there is none
	Help        string // shown by "rondo serve --help" and in docs/settings.md

	value settingValue // bound to a field of a Config
}

// The values of Setting.Group.
const (
	groupSetup      = "Cluster setup"
	groupSecurity   = "Security"
	groupBackup     = "Backup"
	groupLogging    = "Logging"
	groupClients    = "Clients and proxies"
	groupStorage    = "Storage"
	groupPlacement  = "Replica placement"
	groupMembership = "Membership"
	groupRepair     = "Repair"
)

// EnvVarName returns the environment variable of the setting: --max-value is RONDO_MAX_VALUE.
func (s Setting) EnvVarName() string {
	return "RONDO_" + strings.ToUpper(strings.ReplaceAll(s.Name, "-", "_"))
}

// IsBool reports whether the setting is a flag that takes no value.
func (s Setting) IsBool() bool { return s.Placeholder == "" }

// Settings lists every setting, group by group. The most commonly used groups come first, and so do
// the most commonly used settings of each group.
func Settings() []Setting { return new(Config).settings() }

// settings returns the settings, bound to the fields of c. After a change, regenerate
// docs/settings.md: go test ./cmd/rondo/cli -run TestReferencePages -rewrite.
func (c *Config) settings() []Setting {
	return []Setting{
		{
			Name:        "data",
			Group:       groupSetup,
			Placeholder: "DIR",
			Default:     "./data",
			Help:        "directory for the node's identity and data; only one process can use it at a time",
			value:       stringValue(&c.Data),
		},
		{
			Name:        "name",
			Group:       groupSetup,
			Placeholder: "NAME",
			Help:        "name of the node (default: the host name); the node's identity is the ID stored in --data",
			value:       stringValue(&c.Name),
		},
		{
			Name:        "http",
			Group:       groupSetup,
			Placeholder: "HOST:PORT",
			Default:     "127.0.0.1:7070",
			Help:        "listen address of the client and operator API",
			value:       stringValue(&c.HTTP),
		},
		{
			Name:        "peer",
			Group:       groupSetup,
			Placeholder: "HOST:PORT",
			Default:     "127.0.0.1:7071",
			Help:        "listen address for replication traffic between nodes (TCP)",
			value:       stringValue(&c.Peer),
		},
		{
			Name:        "gossip",
			Group:       groupSetup,
			Placeholder: "HOST:PORT",
			Default:     "127.0.0.1:7072",
			Help:        "listen address for membership gossip (TCP and UDP)",
			value:       stringValue(&c.Gossip),
		},
		{
			Name:        "advertise",
			Group:       groupSetup,
			Placeholder: "HOST[:PORTS]",
			Help:        "address at which other nodes reach this one (default: the listen address); with port mapping, add the HTTP, peer and gossip ports: HOST:17070,17071,17072",
			value:       stringValue(&c.Advertise),
		},
		{
			Name:        "join",
			Group:       groupSetup,
			Placeholder: "HOST:PORT,…",
			Help:        "gossip addresses of seed nodes; a DNS name stands for all its addresses; the node retries until it reaches them",
			value:       listValue(&c.Join),
		},
		{
			Name:        "founders",
			Group:       groupSetup,
			Placeholder: "NAME,…",
			Help:        "names of the nodes that bootstrap a new cluster, all together; use the same list on every node, and do not extend it when you add nodes (default: none with --join, otherwise this node)",
			value:       listValue(&c.Founders),
		},
		{
			Name:        "secret-file",
			Group:       groupSetup,
			Placeholder: "FILE",
			Help:        "file with the cluster secret, which enables TLS and authentication; must be the same on every node; created if missing, and reloaded when it changes",
			value:       stringValue(&c.SecretFile),
		},
		{
			Name:        "cluster",
			Group:       groupSetup,
			Placeholder: "NAME",
			Default:     "rondo",
			Help:        "cluster name; nodes with different cluster names never join each other",
			value:       stringValue(&c.Cluster),
		},
		{
			Name:        "admin-password-file",
			Group:       groupSecurity,
			Placeholder: "FILE",
			Help:        "file with the password of the user admin, as from \"openssl rand -hex 32\"; a new one takes effect when the node starts",
			value:       stringValue(&c.AdminPasswordFile),
		},
		{
			Name:        "provision-file",
			Group:       groupSecurity,
			Placeholder: "FILE",
			Help:        "YAML file with buckets, users and grants to apply before the node is ready; users and grants that you delete from it are removed",
			value:       stringValue(&c.ProvisionFile),
		},
		{
			Name:        "anonymous",
			Group:       groupSecurity,
			Placeholder: "ACCESS",
			Default:     "auto",
			Help:        "access of unauthenticated requests to all keys: none, read, write, or admin for full access (auto: admin without a cluster secret or with --insecure, otherwise none)",
			value:       enumValue(&c.Anonymous, "auto", "none", "read", "write", "admin"),
		},
		{
			Name:    "insecure",
			Group:   groupSecurity,
			Default: "false",
			Help:    "accept nodes and clients that do not have the cluster secret; required to run without a secret on a non-loopback address, or after a start with one",
			value:   boolValue(&c.Insecure),
		},
		{
			Name:        "http-cert",
			Group:       groupSecurity,
			Placeholder: "FILE",
			Help:        "TLS certificate for HTTPS, in PEM format; reloaded when the file changes (default: derived from the cluster secret)",
			value:       stringValue(&c.HTTPCert),
		},
		{
			Name:        "http-key",
			Group:       groupSecurity,
			Placeholder: "FILE",
			Help:        "private key of --http-cert, in PEM format",
			value:       stringValue(&c.HTTPKey),
		},
		{
			Name:    "plain-http",
			Group:   groupSecurity,
			Default: "false",
			Help:    "accept unencrypted HTTP from other machines, such as a proxy that terminates TLS; always allowed if there is no cluster secret",
			value:   boolValue(&c.PlainHTTP),
		},
		{
			Name:    "encrypted-disks",
			Group:   groupSecurity,
			Default: "false",
			Help:    "declare that the data directories of all nodes are on encrypted disks, so that DynamoDB tables may ask for encryption; Rondo neither encrypts them nor checks this",
			value:   boolValue(&c.EncryptedDisks),
		},
		{
			Name:        "backup-to",
			Group:       groupBackup,
			Placeholder: "URL",
			Help:        "location of the cluster's own backups: s3://bucket/path, or a directory that all nodes share",
			value:       stringValue(&c.BackupTo),
		},
		{
			Name:        "backup-interval",
			Group:       groupBackup,
			Placeholder: "TIME",
			Default:     "off",
			Help:        "time between scheduled backups, such as 24h; off backs up only on request",
			value:       durationValue(&c.BackupInterval, time.Second),
		},
		{
			Name:        "backup-time",
			Group:       groupBackup,
			Placeholder: "HH:MM",
			Help:        "time of day in UTC from which --backup-interval counts; that must divide a day or be a number of days (default: midnight)",
			value:       stringValue(&c.BackupTime),
		},
		{
			Name:        "backup-keep",
			Group:       groupBackup,
			Placeholder: "RULES",
			Help:        "retention of backups; 7d,12w keeps the newest of each of the last 7 days and 12 weeks, and all of the last 48 hours (default: keep all)",
			value:       listValue(&c.BackupKeep),
		},
		{
			Name:    "backup-users",
			Group:   groupBackup,
			Default: "false",
			Help:    "also store password hashes unsealed in encrypted backups, for clusters with another secret; without a secret, in all backups",
			value:   boolValue(&c.BackupUsers),
		},
		{
			Name:        "backup-encrypt-to",
			Group:       groupBackup,
			Placeholder: "KEY,…",
			Help:        "encrypt backups to these age public keys",
			value:       listValue(&c.BackupEncryptTo),
		},
		{
			Name:        "backup-identity-file",
			Group:       groupBackup,
			Placeholder: "FILE",
			Help:        "file with the age private key that decrypts backups; needs to exist only during a restore",
			value:       stringValue(&c.BackupIdentityFile),
		},
		{
			Name:    "backup-consistent",
			Group:   groupBackup,
			Default: "false",
			Help:    "fail scheduled backups that cannot keep transactions whole, as during an upgrade",
			value:   boolValue(&c.BackupConsistent),
		},
		{
			Name:        "backup-max-pause",
			Group:       groupBackup,
			Placeholder: "TIME",
			Help:        "has no effect, because backups pause nothing",
			value:       stringValue(&c.BackupMaxPause),
		},
		{
			Name:        "log-level",
			Group:       groupLogging,
			Placeholder: "LEVEL",
			Default:     "info",
			Help:        "minimum log level: debug, info, warn or error",
			value:       enumValue(&c.LogLevel, "debug", "info", "warn", "error"),
		},
		{
			Name:        "log-format",
			Group:       groupLogging,
			Placeholder: "FORMAT",
			Default:     "text",
			Help:        "log format: text or json",
			value:       enumValue(&c.LogFormat, "text", "json"),
		},
		{
			Name:        "slow",
			Group:       groupLogging,
			Placeholder: "TIME",
			Default:     "off",
			Help:        "slow request log: log requests that take longer than this, with the latency of each replica; at most ten per second",
			value:       durationValue(&c.Slow, time.Millisecond),
		},
		{
			Name:        "audit",
			Group:       groupLogging,
			Placeholder: "LEVEL",
			Default:     "changes",
			Help:        "requests to record in the audit log, with their user: none, changes (to the ring, buckets and users, deletes by prefix, exports, imports, and denied requests), writes (changes, and writes of keys), or all",
			value:       enumValue(&c.Audit, "changes", "none", "writes", "all"),
		},
		{
			Name:        "http-names",
			Group:       groupClients,
			Placeholder: "NAME,…",
			Help:        "additional host names and IP addresses of the API and its certificate, such as that of a proxy or load balancer; .example.com matches all subdomains",
			value:       listValue(&c.HTTPNames, checkHostName),
		},
		{
			Name:        "cors-origins",
			Group:       groupClients,
			Placeholder: "ORIGIN,…",
			Help:        "origins of the web pages that may use the API from a browser (CORS), such as https://app.example.com; no wildcards",
			value:       listValue(&c.CORSOrigins, httpapi.CheckCORSOrigin),
		},
		{
			Name:        "trusted-proxies",
			Group:       groupClients,
			Placeholder: "CIDR,…",
			Help:        "addresses or networks of the reverse proxies whose X-Forwarded-For header names the client in logs, such as 10.0.1.0/24",
			value:       networksValue(&c.TrustedProxies),
		},
		{
			Name:        "drain-delay",
			Group:       groupClients,
			Placeholder: "TIME",
			Default:     "5s",
			Help:        "how long the node keeps serving after SIGTERM while /readyz returns 503; off shuts down immediately",
			value:       durationValue(&c.DrainDelay, time.Second),
		},
		{
			Name:        "pipelines",
			Group:       groupClients,
			Placeholder: "MODE",
			Default:     "direct",
			Help:        "where clients may send many requests over one upgraded connection, as the Go client does: direct (not through HTTP proxies), proxied (also through HTTP proxies, whose rules and logs do not see these requests), or off",
			value:       enumValue(&c.Pipelines, "direct", "proxied", "off"),
		},
		{
			Name:        "memory",
			Group:       groupStorage,
			Placeholder: "SIZE",
			Default:     "auto",
			Help:        "the most memory for which the node sizes its cache and admits requests; set it if other programs share the machine (auto, and at most: the memory of the machine or container)",
			value:       sizeValue(&c.Memory),
		},
		{
			Name:        "cache",
			Group:       groupStorage,
			Placeholder: "SIZE",
			Default:     "auto",
			Help:        "maximum size of the object cache; with large data sets, table indexes use up to four times as much memory (auto: an eighth of --memory)",
			value:       sizeValue(&c.Cache),
		},
		{
			Name:        "max-value",
			Group:       groupStorage,
			Placeholder: "SIZE",
			Default:     "16MiB",
			Help:        "maximum size of a value, up to 32MiB",
			value:       sizeValue(&c.MaxValue),
		},
		{
			Name:        "reserve",
			Group:       groupStorage,
			Placeholder: "SIZE",
			Default:     "auto",
			Help:        "free disk space below which client writes are rejected (auto: 64MiB plus 5% of the volume, at most a quarter of the volume)",
			value:       sizeValue(&c.Reserve),
		},
		{
			Name:        "zone",
			Group:       groupPlacement,
			Placeholder: "ZONE",
			Help:        "failure domain within the region, such as a rack or availability zone; replicas are spread over zones",
			value:       stringValue(&c.Zone),
		},
		{
			Name:        "region",
			Group:       groupPlacement,
			Placeholder: "REGION",
			Default:     ring.DefaultRegion,
			Help:        "data center of the node; each region stores n replicas of every key; cannot be changed after the node has joined",
			value:       stringValue(&c.Region),
		},
		{
			Name:        "weight",
			Group:       groupPlacement,
			Placeholder: "N",
			Default:     "1",
			Help:        "share of the partitions relative to other nodes; applies when the node joins",
			value:       intValue(&c.Weight, 1000),
		},
		{
			Name:        "partitions",
			Group:       groupPlacement,
			Placeholder: "N",
			Default:     "256",
			Help:        "number of partitions, a power of two; fixed when the cluster is created",
			value:       intValue(&c.Partitions, 65536),
		},
		{
			Name:        "auto-join",
			Group:       groupMembership,
			Placeholder: "BOOL",
			Default:     "true",
			Help:        "whether a new node that finds an existing ring through --join becomes a member automatically: true or false",
			value:       enumValue(&c.AutoJoin, "true", "false"),
		},
		{
			Name:        "auto-replace",
			Group:       groupMembership,
			Placeholder: "TIME",
			Default:     "60s",
			Help:        "how long a member must be dead before a new node with the same name replaces it automatically; off disables this",
			value:       durationValue(&c.AutoReplace, time.Second),
		},
		{
			Name:        "auto-remove",
			Group:       groupMembership,
			Placeholder: "TIME",
			Default:     "1h",
			Help:        "how long a member must be dead before it is removed and its data re-replicated, if that is safe; the longest time of any live member applies, and off on any of them disables this",
			value:       durationValue(&c.AutoRemove, time.Second),
		},
		{
			Name:        "repair",
			Group:       groupRepair,
			Placeholder: "TASKS",
			Default:     "all",
			Help:        "background repair tasks to run: all, none, or a list of anti-entropy, hints, gc and scrub",
			value:       repairTasksValue(&c.Repair),
		},
		{
			Name:        "hint-limit",
			Group:       groupRepair,
			Placeholder: "SIZE",
			Default:     "auto",
			Help:        "maximum size of the hints stored for one unavailable node (auto: 1GiB or 10% of the volume, whichever is less)",
			value:       sizeValue(&c.HintLimit),
		},
		{
			Name:        "accept-loss",
			Group:       groupRepair,
			Placeholder: "ID",
			Help:        "accept the data loss with this ID, which \"rondo status\" and the log show: the node gives up what no other replica has, and counts in read quorums again",
			value:       lossIDValue(&c.AcceptLoss),
		},
	}
}
