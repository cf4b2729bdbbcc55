// Package conformance runs the same scenarios with the Go, Python and TypeScript clients against real
// nodes. Its tests need the build tag system. README.md describes the drivers through which they
// control a client, and this file declares the messages.
package conformance

import (
	"encoding/json"
	"time"

	"github.com/rondodb/rondo/api"
)

// Command asks a driver to make one call.
type Command struct {
	Op string `json:"op"`

	Nodes     []string `json:"nodes,omitempty"`
	TimeoutMS int64    `json:"timeout_ms,omitempty"`
	User      string   `json:"user,omitempty"`
	Password  string   `json:"password,omitempty"`
	Session   bool     `json:"session,omitempty"`

	Bucket     string      `json:"bucket,omitempty"`
	Key        []byte      `json:"key,omitempty"`
	Keys       [][]byte    `json:"keys,omitempty"`
	Value      []byte      `json:"value,omitempty"`
	Operations []Operation `json:"operations,omitempty"`
	Options    Options     `json:"options,omitzero"`

	Prefix  []byte   `json:"prefix,omitempty"`
	By      string   `json:"by,omitempty"`
	Is      []string `json:"is,omitempty"`
	From    string   `json:"from,omitempty"`
	To      string   `json:"to,omitempty"`
	Reverse bool     `json:"reverse,omitempty"`
	Limit   int      `json:"limit,omitempty"`
	Cursor  string   `json:"cursor,omitempty"`
	Since   string   `json:"since,omitempty"`

	Settings Settings `json:"settings,omitzero"`
	Calls    int      `json:"calls,omitempty"`
}

// Settings have the meanings of client.BucketConfig.
type Settings struct {
	Resolve string   `json:"resolve,omitempty"`
	Index   []string `json:"index,omitempty"`
	TTLMS   int64    `json:"ttl_ms,omitempty"`

	KeepChangesMS *int64 `json:"keep_changes_ms,omitempty"`
	KeepHistoryMS *int64 `json:"keep_history_ms,omitempty"`
}

// Options have the meanings of client.Options.
type Options struct {
	R           string `json:"r,omitempty"`
	W           string `json:"w,omitempty"`
	DW          string `json:"dw,omitempty"`
	TTLMS       int64  `json:"ttl_ms,omitempty"`
	ContentType string `json:"content_type,omitempty"`
	Context     string `json:"context,omitempty"`
	IfAbsent    bool   `json:"if_absent,omitempty"`
	IfMatch     string `json:"if_match,omitempty"`
	Once        bool   `json:"once,omitempty"`
	ReturnValue bool   `json:"return_value,omitempty"`
	FullReceipt bool   `json:"full_receipt,omitempty"`

	Where  json.RawMessage `json:"where,omitempty"`
	Fields []string        `json:"fields,omitempty"`
	At     time.Time       `json:"at,omitzero"`
}

// Operation is a part of a batch or a transaction.
type Operation struct {
	Action  api.TxnAction `json:"action"`
	Bucket  string        `json:"bucket,omitempty"`
	Key     []byte        `json:"key"`
	Value   []byte        `json:"value,omitempty"`
	Context string        `json:"context,omitempty"`
}

// Reply is the result of a Command, or one of the objects in it.
type Reply struct {
	Error *Failure `json:"error"`

	Key          []byte      `json:"key"`
	Context      string      `json:"context"`
	Values       [][]byte    `json:"values"`
	ContentTypes []string    `json:"content_types"`
	Receipt      api.Receipt `json:"receipt"`

	Objects  []Reply `json:"objects"`
	Calls    int     `json:"calls"`
	Replayed bool    `json:"replayed"`
	Token    string  `json:"token"`
	Cursor   string  `json:"cursor"`
	Deleted  int     `json:"deleted"`
	Count    int     `json:"count"`
	Examined int     `json:"examined"`
	Ready    bool    `json:"ready"`

	Resets []api.ResetReason `json:"resets"`
}

// Failure is an error that a client has returned.
type Failure struct {
	Code    api.Code    `json:"code"`
	Outcome api.Outcome `json:"outcome"`
	Message string      `json:"message"`
}

// Codes for the errors that have none in the HTTP API or in package client.
const (
	CodeResultExpired api.Code = "result_expired"
	CodeLockLost      api.Code = "lock_lost"
	CodeLockHeld      api.Code = "lock_held"
	CodeInexactNumber api.Code = "inexact_number"
)
