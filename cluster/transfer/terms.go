package transfer

// Terms are the words with which errors and warnings refer to options and to other operations, so that
// their advice fits the interface that the user has.
type Terms struct {
	// Commands or requests.
	Repeat        string // followed by "again" or "to continue"
	Status        string // shows the nodes and the last backup
	ListBackups   string
	AddUser       string
	AddBackupUser string // creates a user who can read all buckets
	GrantAdmin    string
	SalvageBucket string

	// Options of backups and restores.
	WeakerBackup string // followed by flags that only the CLI has
	EncryptTo    string
	Identity     string
	SelectBackup string // followed by the name of a backup, or by nothing
	Users        string
	Bucket       string
	As           string
	Prefix       string
	KeepSettings string

	// Options of exports and imports.
	LocalReads    string
	Salvage       string
	NewestSibling string
	KeyField      string
}

// APITerms are the terms for operations that a node runs.
var APITerms = Terms{
	Repeat:        "send the same request",
	Status:        "GET /v1/cluster",
	ListBackups:   "GET /v1/backups",
	AddUser:       "POST /v1/users/NAME",
	AddBackupUser: "POST /v1/users/NAME",
	GrantAdmin:    "PUT /v1/users/NAME",
	SalvageBucket: "GET /v1/export/BUCKET?salvage=true",
	WeakerBackup:  `run "rondo backup"`,
	EncryptTo:     "--backup-encrypt-to",
	Identity:      "the node's setting --backup-identity-file",
	SelectBackup:  "the ID",
	Users:         `"users"`,
	Bucket:        `"bucket"`,
	As:            `"as"`,
	Prefix:        `"prefix"`,
	KeepSettings:  `"keep_settings"`,
	LocalReads:    "consistency=local",
	Salvage:       "salvage=true",
	NewestSibling: "siblings=newest",
	KeyField:      "key_field",
}

// nodesDownAdvice says what to do about a lost quorum if no option helps.
func (t Terms) nodesDownAdvice() string { return t.Status + " shows which nodes are down" }

// unreadableAdvice says what to do about store.ErrUnreadable.
const unreadableAdvice = "a file that cannot be read may be intact: check the permissions and the storage, and try again"
