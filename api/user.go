package api

import "time"

// Users is the response to GET /v1/users.
type Users struct {
	ResponseMeta
	Users []User `json:"users"` // by name
	// Removed names the last 1,000 users that were removed. It comes only with the password hashes.
	Removed []string `json:"removed,omitempty"`
}

// SealedUsers is the response to GET /v1/cluster/backup/users. It is empty if there are no users.
type SealedUsers struct {
	ResponseMeta
	// Sealed is a JSON array of User with password hashes, encrypted with a key from the cluster secret.
	Sealed      []byte `json:"sealed,omitempty"`
	Fingerprint string `json:"fingerprint,omitempty"` // of that secret
}

// User is an account for the HTTP API.
type User struct {
	ResponseMeta
	Name    string     `json:"name"`
	Grants  []string   `json:"grants"`            // such as "read carts" or "write orders/eu/"
	Expires *time.Time `json:"expires,omitempty"` // nil = never
	// OldPasswordUntil is when the previous password stops working.
	OldPasswordUntil *time.Time `json:"old_password_until,omitempty"`

	// MaxValue is the responding node's size limit of a value in bytes. Only GET /v1/whoami returns it.
	MaxValue int64 `json:"max_value,omitempty"`

	// Password is returned only by the request that generated it.
	Password string `json:"password,omitempty"`
	// AccessKey comes with Password. In DynamoDB's API, it is the access key ID, and Password is the
	// secret access key.
	AccessKey string `json:"access_key,omitempty"`
	// PasswordHash is returned only by GET /v1/users?hashes=true.
	PasswordHash string `json:"password_hash,omitempty"`
	// Unreachable lists members that did not confirm the change. They apply it when they are back.
	Unreachable []string `json:"unreachable,omitempty"`
}

// UserChange is the body of a POST or PUT of a user.
type UserChange struct {
	Grants  []string   `json:"grants"`
	Expires *time.Time `json:"expires,omitempty"` // nil = never
	// PasswordHash restores a password from an earlier User.PasswordHash. If it is nil, POST
	// generates a password, and PUT keeps the current one.
	PasswordHash *string `json:"password_hash,omitempty"`
}
