// Package follow keeps this cluster equal to another one, from which clients write. One node reads
// there what has changed, by the public HTTP API, and writes it here as any client would.
// docs/design/follow.md says why nothing is missed.
package follow

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
)

// record is what the members have agreed on, as part ring.Link of the layout.
type record struct {
	ReadOnly string `json:"read_only,omitempty"` // why clients may not write; "" = as Link says
	Link     *link  `json:"link,omitempty"`      // nil = this cluster follows none
}

// link is the cluster that this one follows.
type link struct {
	api.LinkRequest
	Cluster string    `json:"cluster"` // ring.Layout.PublicID of the followed one
	Since   time.Time `json:"since"`
	Whole   bool      `json:"whole,omitempty"` // everything has come once
	Ended   bool      `json:"ended,omitempty"` // no copying any more, and no writes of clients yet
}

// why says why clients may not write; "" = they may.
func (r *record) why() string {
	switch {
	case r.ReadOnly != "":
		return r.ReadOnly
	case r.Link != nil && r.Link.Ended:
		return fmt.Sprintf("this cluster is about to take writes: if that lasts for more than "+
			"some seconds, end the link to %s once more", r.Link.Name)
	case r.Link != nil:
		return fmt.Sprintf("this cluster follows %s: write there, at %s", r.Link.Name,
			strings.Join(r.Link.Nodes, " or "))
	}
	return ""
}

func decode(part []byte) (r record, err error) {
	if len(part) > 0 {
		if err = json.Unmarshal(part, &r); err != nil {
			err = fmt.Errorf("decode the link: %w", err)
		}
	}
	return r, err
}

// known is the record of a layout.
type known struct {
	layout *ring.Layout
	record record
	why    string
}

// agreed returns what the members have agreed on. It is cheap while the layout is the same.
func (f *Follower) agreed() *known {
	layout := f.config.Membership.Layout()
	if k := f.known.Load(); k != nil && k.layout == layout {
		return k
	}
	k := &known{layout: layout}
	if layout != nil {
		var err error
		if k.record, err = decode(layout.Part(ring.Link)); err != nil {
			f.config.Logger.Error("clients may not write, for it is unknown whether this cluster "+
				"follows another one", "error", err)
			k.record.ReadOnly = "this node cannot read what the members have agreed on: is it of " +
				"an older version?"
		}
	}
	k.why = k.record.why()
	f.known.Store(k)
	return k
}

// agree has the members agree on a change of the record.
func (f *Follower) agree(ctx context.Context, change func(*record) error) error {
	return f.config.Agree(ctx, func(now []byte) ([]byte, error) {
		r, err := decode(now)
		if err == nil {
			err = change(&r)
		}
		if err != nil || r == (record{}) {
			return nil, err
		}
		return json.Marshal(r)
	})
}

// SetReadOnly has all nodes refuse the writes of clients, and say why; "" = take them again.
func (f *Follower) SetReadOnly(ctx context.Context, why string) error {
	return f.agree(ctx, func(r *record) error { r.ReadOnly = why; return nil })
}

// End ends the link. From then on, clients may write. Before that, nobody copies any more: a late
// copy would replace what clients write.
func (f *Follower) End(ctx context.Context) error {
	err := f.agree(ctx, func(r *record) error {
		if r.Link == nil {
			return refuse(quorum.CodeConflict, "this cluster follows none")
		}
		ended := *r.Link
		ended.Ended, r.Link = true, &ended
		return nil
	})
	if err != nil {
		return err
	}
	if err := f.awaitEnd(ctx); err != nil {
		return refuse(quorum.CodeUnavailable, "%v: try again", err)
	}
	return f.agree(ctx, func(r *record) error {
		if r.Link != nil && r.Link.Ended {
			r.Link = nil
		}
		return nil
	})
}

// Begin has this cluster follow another one, or changes how that is reached.
func (f *Follower) Begin(ctx context.Context, to api.LinkRequest) error {
	if to.Name == "" || len(to.Nodes) == 0 {
		return refuse(quorum.CodeInvalid, "say whom to follow, as in "+
			`{"name":"eu","nodes":["https://eu.example:7070"]}`)
	}
	c, err := f.dial(&to)
	if err != nil {
		return refuse(quorum.CodeInvalid, "%v", err)
	}
	defer c.Close()
	there, err := sumsOf(ctx, c, "0000", "")
	if err != nil {
		return refuse(quorum.CodeUnavailable, "%s cannot be followed: %v", to.Name, err)
	}
	k := f.agreed()
	switch now := k.record.Link; {
	case k.layout == nil:
		return refuse(quorum.CodeNotReady, "this node knows no ring yet")
	case there.Cluster == k.layout.PublicID():
		return refuse(quorum.CodeInvalid, "%s is this cluster itself", to.Nodes[0])
	case there.Follows == k.layout.PublicID():
		return refuse(quorum.CodeConflict, "%s follows this cluster, and both would take older "+
			"values from each other: end the link there first", to.Name)
	case now != nil && now.Cluster != there.Cluster:
		return refuse(quorum.CodeConflict, "this cluster follows %s already: end that first, with "+
			"\"rondo link promote\" or \"rondo link remove\"", now.Name)
	case now == nil && !to.Overwrite:
		if err := f.mustBeEmpty(ctx); err != nil {
			return err
		}
	}
	return f.agree(ctx, func(r *record) error {
		next := &link{LinkRequest: to, Cluster: there.Cluster, Since: time.Now().UTC()}
		if now := r.Link; now != nil && now.Cluster != there.Cluster {
			return refuse(quorum.CodeConflict, "this cluster follows %s already", now.Name)
		} else if now != nil {
			next.Since, next.Whole = now.Since, now.Whole
		} else if k.record.Link != nil && !to.Overwrite { // clients may have written since
			return refuse(quorum.CodeConflict, "the link has ended meanwhile: begin again")
		}
		r.Link, r.ReadOnly = next, "" // or clients could not write once the link has ended
		return nil
	})
}

func (f *Follower) mustBeEmpty(ctx context.Context) error {
	here, err := f.config.Sums(ctx, "")
	if err != nil {
		return refuse(quorum.CodeUnavailable, "it is not known whether this cluster has keys: %v",
			err)
	}
	for _, sum := range here.Parts {
		if sum != "" {
			return refuse(quorum.CodeConflict, "this cluster has keys, which would be lost: begin "+
				"with an empty one, or give them up with --overwrite")
		}
	}
	return nil
}

func refuse(code quorum.Code, format string, args ...any) error {
	return &quorum.Error{
		Code: code, Detail: fmt.Sprintf(format, args...), Outcome: quorum.NotApplied,
	}
}

// dial returns a client for the followed cluster.
func (f *Follower) dial(to *api.LinkRequest) (*client.Client, error) {
	c := client.Config{
		Nodes: to.Nodes, User: to.User, Password: to.Password, UserAgent: "rondo-follow",
		Timeout: requestTime, Dial: f.config.Dial,
	}
	if to.Authority != "" {
		var err error
		if c.TLS, err = secret.Trust([]byte(to.Authority)); err != nil {
			return nil, err
		}
	}
	return client.New(c)
}

// errOther means that the nodes are not of the cluster that is followed any more.
var errOther = errors.New("another cluster is at that address now. If the followed one has lost " +
	"its data, this cluster has the only copy: \"rondo link promote --now\"")
