package httpapi

import (
	"context"
	"errors"
	"math"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/rondodb/rondo/antientropy/sums"
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum"
)

// Links knows whether this cluster follows another one. Errors are of type *quorum.Error, or those
// of RingControl.
type Links interface {
	// ReadOnly returns why clients may not write; "" = they may. Every write calls it.
	ReadOnly() string
	// Age returns how old the copy may be, if this cluster follows another one; math.MaxInt64 =
	// not everything has come yet. Every read calls it.
	Age() (age time.Duration, follows bool)
	// Link returns the answer to GET /v1/link.
	Link() api.Link
	// The members have to agree on the rest.
	Begin(ctx context.Context, to api.LinkRequest) error
	End(ctx context.Context) error
	SetReadOnly(ctx context.Context, why string) error
}

// Sums sums up what the cluster shows. See sums.Cluster, also for the errors.
type Sums interface {
	Range(ctx context.Context, name string) (*api.Sums, error)
}

// alone is a cluster that follows none.
type alone struct{}

var errNoLinks = refusal(quorum.CodeNotReady, "this node cannot follow another cluster")

func (alone) ReadOnly() string                             { return "" }
func (alone) Age() (time.Duration, bool)                   { return 0, false }
func (alone) Link() api.Link                               { return api.Link{} }
func (alone) Begin(context.Context, api.LinkRequest) error { return errNoLinks }
func (alone) End(context.Context) error                    { return errNoLinks }
func (alone) SetReadOnly(context.Context, string) error    { return errNoLinks }

// checkCopy refuses a request that this cluster cannot serve because it is the copy of another one,
// or is not the one that the client means. It comes before the body is read.
func (x *request) checkCopy() error {
	if want := x.params.cluster; want != "" {
		layout := x.layout()
		if layout == nil {
			return x.notReady()
		}
		if want != layout.PublicID() {
			return refusal(api.CodeWrongCluster, "this node belongs to cluster %s, not to %s",
				layout.PublicID(), quoted(want))
		}
	}
	switch x.op {
	case "put", "patch", "delete", "empty", "bucket_put", "bucket_delete":
		return x.mayChange()
	case "get", "list", "batch":
		return x.checkAge()
	}
	return nil
}

// mayChange returns an error while clients may not write.
func (x *request) mayChange() error {
	if why := x.Links.ReadOnly(); why != "" {
		return refusal(api.CodeReadOnly, "%s", why)
	}
	return nil
}

// tooLate returns an error for a write that has ended when clients may not write any more. A
// cluster that takes over has all that was acknowledged before, and may lack this one.
func (x *request) tooLate() error {
	if why := x.Links.ReadOnly(); why != "" {
		return &quorum.Error{
			Code: quorum.CodeUnavailable, Outcome: quorum.Unknown,
			Detail: "clients may not write any more since this write began: " + why,
		}
	}
	return nil
}

// checkAge tells the client how old the answer may be, or refuses one that is too old.
func (x *request) checkAge() error {
	age, follows := x.Links.Age()
	if !follows {
		return nil
	}
	if age == math.MaxInt64 {
		return tooOld("not all keys have come from the followed cluster yet: GET /v1/link says " +
			"how far it is")
	}
	// rounded up: it is a promise
	age = (age + 100*time.Millisecond - 1).Truncate(100 * time.Millisecond)
	text := strconv.FormatFloat(age.Seconds(), 'f', 1, 64)
	x.w.Header()["Rondo-Age"] = []string{text}
	if limit := x.params.maxAge; limit > 0 && age > limit {
		return tooOld("the copy may be " + text + " s old, and max_age is " + limit.String())
	}
	return nil
}

func tooOld(detail string) error {
	return &quorum.Error{
		Code: api.CodeTooOld, Detail: detail, Outcome: quorum.NotApplied, RetryAfter: time.Second,
	}
}

// sumsOf answers with the sums of a range of keys.
func (x *request) sumsOf() error {
	if x.Sums == nil {
		return errNoLinks
	}
	if x.layout() == nil {
		return x.notReady()
	}
	ctx, cancel := x.deadline()
	defer cancel()
	out, err := x.Sums.Range(ctx, x.params.tokens)
	switch {
	case errors.Is(err, sums.ErrRange):
		return invalid("range=%s: %v", quoted(x.params.tokens), err)
	case errors.Is(err, sums.ErrUnavailable):
		return refusal(quorum.CodeUnavailable, "%v", err)
	case err != nil:
		return err
	}
	out.Follows = x.Links.Link().Cluster
	return x.document(http.StatusOK, out)
}

// link answers with whether clients may write, and whom this cluster follows.
func (x *request) link() error { return x.document(http.StatusOK, x.Links.Link()) }

// linked answers once all nodes that can be reached know about a change: from then on, they refuse
// writes or take them.
func (x *request) linked(ctx context.Context) error {
	_, silent := x.Ring.Held(ctx, "")
	slices.Sort(silent)
	l := x.Links.Link()
	l.Unreached = silent
	return x.document(http.StatusOK, l)
}

// follow has this cluster follow another one.
func (x *request) follow(ctx context.Context) error {
	var to api.LinkRequest
	err := x.readJSON(&to, `say whom to follow, as in {"name":"eu","nodes":["https://eu:7070"]}`)
	if err == nil && !isPlain(to.Name) {
		err = invalid("name %s: names are made of A-Z a-z 0-9 . _ -", quoted(to.Name))
	}
	if err == nil {
		err = x.Links.Begin(ctx, to)
	}
	if err != nil {
		return err
	}
	return x.linked(ctx)
}

// unfollow ends the link. This cluster then takes writes.
func (x *request) unfollow(ctx context.Context) error {
	if err := x.Links.End(ctx); err != nil {
		return err
	}
	return x.linked(ctx)
}

// readOnly has the cluster refuse the writes of clients, or take them again.
func (x *request) readOnly(ctx context.Context) error {
	why, err := readMember[string](x, "why", `say why nobody may write, as in {"why":"we move to `+
		`another region"}, or {"why":""} to take writes again`)
	if err == nil {
		err = x.Links.SetReadOnly(ctx, why)
	}
	if err != nil {
		return err
	}
	return x.linked(ctx)
}
