package client

import (
	"cmp"
	"fmt"
	"net/http"
	"time"

	"github.com/rondodb/rondo/api"
)

// rejectSingleKeyOptions returns an error if an option is set that only a request on a single key can
// honor. advice says what to do instead.
func (o *Options) rejectSingleKeyOptions(call, advice string) error {
	switch {
	case o.IfAbsent:
		return unsupportedOptionError(call, "IfAbsent", advice)
	case o.IfMatch != "":
		return unsupportedOptionError(call, "IfMatch", advice)
	case o.Context != "":
		return unsupportedOptionError(call, "Context", advice)
	case o.Once:
		return unsupportedOptionError(call, "Once", advice)
	case o.ReturnValue:
		return unsupportedOptionError(call, "ReturnValue", advice)
	}
	return nil
}

// rejectFilters returns an error if Where or Fields is set.
func (o *Options) rejectFilters(call string) error {
	if o.Where != "" || o.Fields != "" {
		return unsupportedOptionError(call, "Where and Options.Fields", "leave them out; it reads whole values")
	}
	return nil
}

// rejectWhere returns an error if Where is set, so that it cannot pass for the condition of a write.
func (o *Options) rejectWhere(call string) error {
	if o.Where != "" {
		return unsupportedOptionError(call, "Where", "leave it out; it only filters listings, queries and counts")
	}
	return nil
}

// rejectFields returns an error if Fields is set, so that it cannot pass for the fields that a write changes.
func (o *Options) rejectFields(call string) error {
	if o.Fields != "" {
		return unsupportedOptionError(call, "Fields", "leave it out; it only shortens the values that reads return")
	}
	return nil
}

// rejectPast returns an error if At is set, so that nothing is written or decided on the basis of an earlier state.
func (o *Options) rejectPast(call string) error {
	if !o.At.IsZero() {
		return unsupportedOptionError(call, "At", "leave it out; only gets, listings and counts can read the past")
	}
	return nil
}

// rejectAll returns an error if any option is set.
func (o *Options) rejectAll(call string) error {
	if *o != (Options{}) {
		return invalidArgument(call + " does not support Options: use a client without them")
	}
	return nil
}

// checkTTL refuses a negative TTL, which is what time.Until returns for a moment that has passed.
func checkTTL(name string, ttl time.Duration) error {
	if ttl < 0 {
		return invalidArgument(fmt.Sprintf("%s is %v: use at least 1s, or NoExpiry", name, ttl))
	}
	return nil
}

func (o *Options) checkBatch() error {
	const call = "Batch"
	if o.IfAbsent || o.IfMatch != "" || o.Context != "" {
		return o.rejectSingleKeyOptions(call, "set Operation.Context for each key, or use Put, Patch or Delete")
	}
	return cmp.Or(o.rejectSingleKeyOptions(call, "use Put, Patch or Delete for each key"), o.rejectWhere(call), checkTTL("Options.TTL", o.TTL))
}

func (o *Options) checkGetAll() error {
	return cmp.Or(o.rejectSingleKeyOptions("GetAll", "leave it out; a Session keeps a context for each key"), o.rejectWhere("GetAll"))
}

func (o *Options) checkListing(call string) error {
	if o.FullReceipt {
		return unsupportedOptionError(call, "FullReceipt", "leave it out, or use Get or GetAll")
	}
	return o.rejectSingleKeyOptions(call, "leave it out")
}

func (o *Options) checkWatch(call string) error {
	if o.Sloppy != nil {
		return unsupportedOptionError(call, "Sloppy", "leave it out; a watch never reads from fallback replicas")
	}
	return cmp.Or(o.checkListing(call), o.rejectFilters(call), o.rejectPast(call))
}

func (o *Options) checkLock() error {
	const call = "Lock"
	switch {
	case o.TTL < 0, o.TTL == NoExpiry:
		return unsupportedOptionError(call, "TTL with this value", "use at least 1s; a lock must expire if its holder dies")
	case o.FullReceipt:
		return unsupportedOptionError(call, "FullReceipt", "leave it out")
	}
	others := *o
	others.Once = false // the writes of a lock always have an idempotency key
	return cmp.Or(others.rejectSingleKeyOptions(call, "leave it out"), o.rejectFilters(call), o.rejectPast(call))
}

func (o *Options) checkUpdate() error {
	const advice = "leave it out; Update replaces exactly what it has read"
	switch {
	case o.IfAbsent:
		return unsupportedOptionError("Update", "IfAbsent", advice)
	case o.IfMatch != "":
		return unsupportedOptionError("Update", "IfMatch", advice)
	}
	return cmp.Or(o.rejectFilters("Update"), o.rejectPast("Update"))
}

func (o *Options) checkTxn(call string) error {
	const usesQuorum = "leave it out; a transaction always uses a majority of each key's replicas"
	for _, level := range [...]struct{ name, value string }{{"R", o.R}, {"W", o.W}, {"DW", o.DW}} {
		if level.value != "" && level.value != "quorum" {
			return unsupportedOptionError(call, level.name, usesQuorum)
		}
	}
	switch {
	case o.Sloppy != nil && *o.Sloppy:
		return unsupportedOptionError(call, "Sloppy", usesQuorum)
	case o.FullReceipt:
		return unsupportedOptionError(call, "FullReceipt", "leave it out")
	case o.TTL < 0:
		return checkTTL("Options.TTL", o.TTL)
	}
	others := *o
	others.Once = false // a transaction always has an idempotency key
	others.ReturnValue = false
	return cmp.Or(others.rejectSingleKeyOptions(call, "leave it out; each key of a transaction has its own condition"), o.rejectFilters(call), o.rejectPast(call))
}

func (o *Options) checkTransact() error {
	if o.ReturnValue {
		return unsupportedOptionError("Transact", "ReturnValue", "leave it out, or use Commit")
	}
	return o.checkTxn("Transact")
}

func unsupportedOptionError(call, option, advice string) error {
	return invalidArgument(fmt.Sprintf("%s does not support Options.%s: %s", call, option, advice))
}

// invalidArgument returns the error for a call that the client itself refuses.
func invalidArgument(detail string) error {
	return &Error{Problem: api.Problem{
		Status:  http.StatusBadRequest,
		Code:    api.CodeInvalidArgument,
		Detail:  detail,
		Outcome: api.NotApplied,
	}}
}
