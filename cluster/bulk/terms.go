package bulk

import "github.com/rondodb/rondo/cluster/bulk/input"

// Terms are the words with which errors and warnings refer to options and to other operations, so that
// their advice fits the interface that the user has.
type Terms struct {
	// Commands or requests.
	Repeat        string // followed by "again" or "to continue"
	Status        string // shows the nodes and the last backup
	ListBackups   string
	RestoreBackup string
	DeleteBackup  string
	ReleaseBackup string // ends the protection of a kept backup
	ForceBackup   string // takes a location over
	AddUser       string
	AddBackupUser string // creates a user who can read all buckets
	GrantAdmin    string
	SalvageBucket string
	ExcludeBucket string

	// Options of backups and restores.
	WeakerBackup string // followed by flags that only the CLI has
	Force        string // deletes or keeps a backup in the location of another cluster
	EncryptTo    string
	Identity     string
	SelectBackup string // followed by the name of a backup, or by nothing
	BackUpUsers  string
	Users        string
	SkipUsers    string
	OldSecret    string // supplies the secret with which users were sealed
	Bucket       string
	As           string
	Prefix       string
	Key          string
	ChangedSince string
	ChangedUntil string
	Overwrite    string
	NoExpiry     string
	KeepSettings string

	// Options of undos.
	Since string
	Until string

	// Options of exports and imports.
	LocalReads    string
	Salvage       string
	NewestSibling string
	Input         input.Terms
	Duplicates    string // followed by a choice
	MoreTempSpace string // advice if an import cannot remember its keys
}

// APITerms are the terms for operations that a node runs.
var APITerms = Terms{
	Repeat:        "send the same request",
	Status:        "GET /v1/cluster",
	ListBackups:   "GET /v1/backups",
	RestoreBackup: "POST /v1/backups/ID/restore",
	DeleteBackup:  "DELETE /v1/backups/ID",
	ReleaseBackup: `PATCH /v1/backups/ID and the body {"keep_until":null}`,
	ForceBackup:   `POST /v1/backups and the body {"force":true}`,
	Force:         "force=true",
	AddUser:       "POST /v1/users/NAME",
	AddBackupUser: "POST /v1/users/NAME",
	GrantAdmin:    "PUT /v1/users/NAME",
	SalvageBucket: "GET /v1/export/BUCKET?salvage=true",
	ExcludeBucket: `PATCH /v1/buckets/BUCKET {"backup":false}`,
	WeakerBackup:  `export the buckets with GET /v1/export/BUCKET?consistency=local, or run "rondo backup"`,
	EncryptTo:     "--backup-encrypt-to (RONDO_BACKUP_ENCRYPT_TO)",
	Identity:      "the node's setting --backup-identity-file (RONDO_BACKUP_IDENTITY_FILE)",
	SelectBackup:  "the ID",
	BackUpUsers:   "--backup-users (RONDO_BACKUP_USERS)",
	Users:         `"users":true`,
	SkipUsers:     `"skip_users":true`,
	OldSecret:     `a further line in the nodes' --secret-file (RONDO_SECRET_FILE), and repeat POST /v1/backups/ID/restore (if it has leaked, use rondo restore --old-secret-file instead)`,
	Bucket:        `"bucket"`,
	As:            `"as"`,
	Prefix:        `"prefix"`,
	Key:           `"keys"`,
	ChangedSince:  `"changed_since"`,
	ChangedUntil:  `"changed_until"`,
	Since:         `"since"`,
	Until:         `"until"`,
	Overwrite:     `"overwrite"`,
	NoExpiry:      `"no_expiry":true`,
	KeepSettings:  `"keep_settings"`,
	LocalReads:    "consistency=local",
	Salvage:       "salvage=true",
	NewestSibling: "siblings=newest",
	Duplicates:    "duplicates=",
	MoreTempSpace: "free space in the node's data directory, or send the request to another node",
	Input:         input.Terms{Format: "format", KeyField: "key_field", NumberField: "number_field", JSONField: "json_field"},
}

// nodesDownAdvice says what to do about a lost quorum if no option helps.
func (t Terms) nodesDownAdvice() string { return t.Status + " shows which nodes are down" }

// TakeoverAdvice says what to do if a backup fails with backup.ErrNotOwner.
func (t Terms) TakeoverAdvice() string {
	return "if this cluster is empty or lacks data, restore first with " + t.RestoreBackup + "; then choose another location or, if this cluster should be the one that backs up here, take the location over with " + t.ForceBackup
}

// unreadableAdvice says what to do about store.ErrUnreadable.
const unreadableAdvice = "a file that cannot be read may be intact: check the permissions and the storage, and try again"
