package link

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/antientropy/sums"
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/spf13/cobra"
)

const (
	maxDifferent = 10_000 // keys whose values are compared
	attempts     = 40     // to ask for the sums of a range
	// A key that clients write just now may be newer in one cluster. So those that differ are read
	// again.
	reads  = 3
	settle = 500 * time.Millisecond
	// drift is how far apart the expiry of a copy may be from that of the original
	drift = 2 * time.Second
)

// NewDiff returns the command "rondo diff".
func NewDiff(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "diff URL...",
		Short: "Say whether another cluster has the same keys and values",
		Args:  cobra.MinimumNArgs(1),
	}
	cmd.Flags().SortFlags = false
	limit := cmd.Flags().Int("limit", 100, "`COUNT` of keys to list")
	other := addCluster(cmd.Flags(), "other")
	s.AddOutput(cmd.Flags(), "table", "json")
	cmd.RunE = s.Ask(func(cmd *cobra.Command, args []string, c *client.Client) error {
		if err := shell.MoreThanZero(cmd.Flags(), "limit"); err != nil {
			return err
		}
		there, err := other.dial(s, args)
		if err != nil {
			return err
		}
		defer there.Close()
		ctx, stop := shell.Interruptible(cmd.Context(), 0)
		defer stop()
		d := differ{here: c, there: there}
		end := s.Progress(d.progress)
		err = d.run(ctx)
		end()
		if ctx.Err() != nil {
			return shell.ErrInterrupted
		}
		if err != nil {
			return err
		}
		answer := d.answer(*limit)
		if err := s.Show(answer, answer.text()); err != nil || answer.Equal {
			return err
		}
		return shell.Fail(shell.ExitFailure, nil, "")
	})
	return cmd
}

// dial returns a client for the other cluster.
func (f *cluster) dial(s *shell.Session, nodes []string) (*client.Client, error) {
	to, err := f.at(s, nodes)
	if err != nil {
		return nil, err
	}
	config := client.Config{
		Nodes: to.Nodes, User: to.User, Password: to.Password, PlainHTTP: s.PlainHTTP,
		Timeout: s.Timeout, UserAgent: "rondo-cli",
	}
	if to.Authority != "" {
		if config.TLS, err = secret.Trust([]byte(to.Authority)); err != nil {
			return nil, shell.UsageError(err)
		}
	}
	c, err := client.New(config)
	if err != nil {
		return nil, shell.UsageError(err)
	}
	return c, nil
}

// differ finds the keys that differ between two clusters.
type differ struct {
	here, there *client.Client
	compared    atomic.Int64 // in percent

	mu   sync.Mutex
	keys map[string][]string // that may differ, by bucket
	n    int                 // of them
	all  bool                // n is the number of all

	different []difference
}

// difference is a key that is not the same.
type difference struct {
	Bucket string  `json:"bucket"`
	Key    api.Key `json:"key"`
	// whether the clusters have a value
	Here  bool `json:"here"`
	There bool `json:"there"`
}

// answer is what the command has found.
type answer struct {
	Equal bool `json:"equal"`
	// how many keys differ, or at least so many
	Count int          `json:"count"`
	All   bool         `json:"all"`
	Keys  []difference `json:"keys"`
}

func (d *differ) progress() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return fmt.Sprintf("compared %d %% of the keys, %s may differ", d.compared.Load(),
		shell.Count(d.n))
}

var errEnough = errors.New("enough keys differ")

// run compares the sums, then reads what may differ.
func (d *differ) run(ctx context.Context) error {
	here, err := sumsOf(ctx, d.here, "0000")
	if err != nil {
		return err
	}
	there, err := sumsOf(ctx, d.there, "0000")
	if err != nil {
		return err
	}
	if here.Cluster == there.Cluster {
		return shell.UsageError(fmt.Errorf("%s and %s belong to the same cluster", here.From,
			there.From))
	}
	d.keys, d.all = map[string][]string{}, true
	c := sums.Comparison{
		There: func(ctx context.Context, part string) (*api.Sums, error) {
			return sumsOf(ctx, d.there, part)
		},
		Here: func(ctx context.Context, part string) (*api.Sums, error) {
			return sumsOf(ctx, d.here, part)
		},
		Found:    d.found,
		Progress: func(share float64) { d.compared.Store(int64(100 * share)) },
	}
	if err := c.Run(ctx, false); err != nil && !errors.Is(err, errEnough) {
		return err
	}
	for read := 1; ; read++ {
		err := d.read(ctx)
		if err == nil && d.n == 0 && !d.all {
			err = errors.New("too many keys change at this moment to compare all of them")
		}
		if err != nil || d.n == 0 || read == reads {
			return err
		}
		if err := pacing.Sleep(ctx, settle); err != nil {
			return err
		}
	}
}

// sumsOf reads the sums of a range. A node that sees them for the first time needs a while, and
// remembers what it has done.
func sumsOf(ctx context.Context, c *client.Client, part string) (*api.Sums, error) {
	for attempt := 1; ; attempt++ {
		out, err := admin.Sums(ctx, c, part)
		if err == nil || !client.IsTemporary(err) || attempt == attempts ||
			part == "0000" || // the first question: the address may be wrong
			strings.HasSuffix(part, "*") { // there may be too many keys for one answer
			return out, err
		}
		if err := pacing.Sleep(ctx, settle); err != nil {
			return nil, err
		}
	}
}

// found notes keys that may differ.
func (d *differ) found(_ context.Context, keys []api.KeySum) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, k := range keys {
		if d.n == maxDifferent {
			d.all = false
			return errEnough
		}
		d.keys[k.Bucket] = append(d.keys[k.Bucket], string(k.Key))
		d.n++
	}
	return nil
}

// read reads the keys that may differ in both clusters, and keeps those that do.
func (d *differ) read(ctx context.Context) error {
	left, n := map[string][]string{}, 0
	d.different = nil
	for bucket, keys := range d.keys {
		for some := range slices.Chunk(keys, api.MaxBatch) {
			there, err := readAll(ctx, d.there, bucket, some)
			if err != nil {
				return err
			}
			here, err := readAll(ctx, d.here, bucket, some)
			if err != nil {
				return err
			}
			for i, key := range some {
				if same(here[i], there[i]) {
					continue
				}
				left[bucket] = append(left[bucket], key)
				n++
				d.different = append(d.different, difference{
					Bucket: bucket, Key: api.Key(key), Here: len(here[i]) > 0,
					There: len(there[i]) > 0,
				})
			}
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.keys, d.n = left, n
	return nil
}

// readAll returns the values of keys.
func readAll(
	ctx context.Context, c *client.Client, bucket string, keys []string,
) (values [][]api.Value, err error) {
	settings, err := admin.Bucket(ctx, c, bucket)
	if err != nil {
		return nil, err
	}
	if settings.Consistency != api.Linearizable { // which always asks a majority
		c = c.With(client.Options{R: "quorum"})
	}
	for object, err := range c.GetAll(ctx, bucket, keys) {
		if err != nil {
			return nil, fmt.Errorf("read %s/%s: %w", bucket, shell.Quote(string(object.Key)),
				err)
		}
		values = append(values, slices.DeleteFunc(object.Values, func(v api.Value) bool {
			return !v.Expires.IsZero() && time.Until(v.Expires) < drift // gone in a moment
		}))
	}
	return values, nil
}

// same reports whether readers see the same versions, in any order.
func same(here, there []api.Value) bool {
	return len(here) == len(there) && !slices.ContainsFunc(here, func(v api.Value) bool {
		return !slices.ContainsFunc(there, func(w api.Value) bool {
			return v.ContentType == w.ContentType && bytes.Equal(v.Data, w.Data) &&
				v.Expires.IsZero() == w.Expires.IsZero() && v.Expires.Sub(w.Expires).Abs() < drift
		})
	})
}

// answer returns what was found, with the first keys.
func (d *differ) answer(limit int) *answer {
	slices.SortFunc(d.different, func(a, b difference) int {
		return strings.Compare(a.Bucket+"\x00"+string(a.Key), b.Bucket+"\x00"+string(b.Key))
	})
	a := &answer{Equal: d.n == 0, Count: d.n, All: d.all, Keys: []difference{}}
	a.Keys = append(a.Keys, d.different[:min(limit, len(d.different))]...)
	return a
}

func (a *answer) text() string {
	if a.Equal {
		return "equal\n"
	}
	table := shell.NewTable("BUCKET", "KEY", "DIFFERENCE")
	for _, k := range a.Keys {
		what := "other value"
		switch {
		case !k.There:
			what = "only in this cluster"
		case !k.Here:
			what = "only in the other cluster"
		}
		table.Row(k.Bucket, shell.Quote(string(k.Key)), what)
	}
	count := shell.Plural(a.Count, "key") + " differ"
	if a.Count == 1 {
		count += "s"
	}
	if !a.All {
		count = "At least " + count
	}
	if len(a.Keys) < a.Count {
		count += fmt.Sprintf("; these are %s of them", shell.Count(len(a.Keys)))
	}
	return table.String() + "\n" + count + ".\n"
}
