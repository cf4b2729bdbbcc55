package verify

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
)

// copyReaders is how many clients read from the cluster that follows the loaded one.
const copyReaders = 3

// newCopies returns the nodes of the cluster that follows the loaded one.
func newCopies(c Config) (out []*target, err error) {
	c.Nodes, c.Batches, c.Search = c.Copies, false, false
	c.Names = nil
	for _, n := range c.Nodes {
		c.Names = append(c.Names, "copy "+n)
	}
	for i := range c.Nodes {
		t, err := newTarget(&c, i)
		if err != nil {
			return nil, err
		}
		out = append(out, t)
	}
	return out, nil
}

// copied returns the workloads whose keys are read there. Conditions of registers count in one
// cluster alone, and when a copy expires depends on more clocks.
func (v *Verifier) copied() []*pool {
	return slices.DeleteFunc(slices.Clone(v.pools), func(p *pool) bool {
		return p.in.linear || p.workload == Expiring
	})
}

// readCopies reads keys in the other cluster until ctx ends. What a client sees there was written,
// and never older than what it has seen there before.
func (v *Verifier) readCopies(ctx context.Context) {
	pools := v.copied()
	if len(v.copies) == 0 || len(pools) == 0 {
		return
	}
	var readers sync.WaitGroup
	for i := range copyReaders {
		readers.Go(func() {
			name := "copy-reader-" + strconv.Itoa(v.loads) + "-" + strconv.Itoa(i+1)
			random := rand.New(rand.NewPCG(v.config.Seed, uint64(i)))
			for wait(ctx, max(v.config.Pace, minPause)) && v.record.Len() < MaxOps {
				if _, keys := pools[random.IntN(len(pools))].present(); len(keys) > 0 {
					t := v.copies[random.IntN(len(v.copies))]
					// a node that is down, or has not got everything yet, says nothing of the key
					_ = v.readCopy(ctx, t, keys[random.IntN(len(keys))], name, nil)
				}
			}
		})
	}
	readers.Wait()
}

// readCopy reads a key in the other cluster, and records what it shows. For a final read, accept
// says whether that is all that is awaited.
func (v *Verifier) readCopy(
	ctx context.Context, t *target, k *key, by string, accept func(got []string) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, v.config.Timeout+v.config.Timeout/4)
	defer cancel()
	r := k.read()
	op := r.Op
	op.Client, op.Session, op.Node, op.Copy = by, by, t.name, true
	op.Invoke = v.record.Now()
	got, err := t.send(ctx, &r, client.Options{})
	if err != nil {
		return err
	}
	op.Values, op.Elements = k.versions(got.Values)
	if accept != nil {
		if err := accept(op.Values); err != nil {
			return err
		}
		op.Final = true
	}
	op.Return, op.Outcome = v.record.Now(), check.OK
	v.record.add(op)
	return nil
}

// finalCopies reads every key once more in the other cluster, as soon as that shows the same as
// this one, or the time is over. It returns the keys that could not be read.
func (v *Verifier) finalCopies(ctx context.Context) (failed []string) {
	var keys []*key
	for _, p := range v.copied() {
		keys = append(keys, p.all()...)
	}
	if len(v.copies) == 0 {
		return nil
	}
	by := time.Now().Add(v.config.Settle)
	read := make([]bool, len(keys))
	forEach(ctx, len(keys), func(i int) {
		k := keys[i]
		read[i] = v.retry(ctx, by, func(ctx context.Context) error {
			there, err := v.targets[i%len(v.targets)].send(ctx, new(k.read()), k.everyone())
			if err != nil {
				return err
			}
			want, _ := k.versions(there.Values)
			return v.readCopy(ctx, v.copies[i%len(v.copies)], k, "final-copy",
				func(got []string) error {
					if !sameNames(got, want) && time.Now().Before(by) {
						return errUnequal
					}
					return nil
				})
		})
	})
	for i, k := range keys {
		if !read[i] {
			failed = append(failed, k.name)
		}
	}
	return failed
}

func sameNames(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}
