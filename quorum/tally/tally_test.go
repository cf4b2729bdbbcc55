package tally

import (
	"bufio"
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

var rewrite = flag.Bool("rewrite", false, "write the outputs of testdata/*.txt anew")

// In testdata/*.txt, each line that begins with "> " is a step, and the next line is the expected
// state of the tally.
func TestTallyScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	require.NoError(t, err, "no scripts")
	require.NotEmpty(t, files, "no scripts")
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			want, err := os.ReadFile(file)
			require.NoError(t, err)
			var got bytes.Buffer
			run := &script{}
			lines := bufio.NewScanner(bytes.NewReader(want))
			for lines.Scan() {
				step, isStep := strings.CutPrefix(lines.Text(), "> ")
				switch {
				case isStep:
					fmt.Fprintf(&got, "> %s\n%s\n", step, run.step(t, step))
				case lines.Text() == "" || strings.HasPrefix(lines.Text(), "#"):
					fmt.Fprintln(&got, lines.Text())
				}
			}
			if *rewrite {
				require.NoError(t, os.WriteFile(file, got.Bytes(), 0o644))
				return
			}
			if got.String() != string(want) {
				t.Errorf("got:\n%s\nwant:\n%s\n(go test -run TestTallyScripts -rewrite writes it)", got.String(), want)
			}
		})
	}
}

// script runs the steps of one file.
type script struct {
	write *Write
	read  *Read
	next  int // of the replicas of a write
}

func of(n, need, disk int) RequiredQuorums {
	return RequiredQuorums{Owners: Quorum{Replicas: FirstN(n), Need: need, NeedDurable: disk}}
}

func (s *script) step(t *testing.T, line string) string {
	t.Helper()
	f := strings.Fields(line)
	number := func(i int) int {
		var n int
		_, err := fmt.Sscan(f[i], &n)
		require.NoError(t, err, "step %q", line)
		return n
	}
	switch f[0] {
	case "write": // n w dw
		s.read, s.write, s.next = nil, &Write{RequiredQuorums: of(number(1), number(2), number(3))}, 0
	case "read": // n r
		s.write, s.read = nil, &Read{RequiredQuorums: of(number(1), number(2), 0)}
	case "ask":
		s.read.RecordRequest(number(1))
	case "digest": // replica object
		s.read.RecordDigest(number(1), digestOf(sample(f[2])), 0)
	case "object":
		s.read.RecordObject(number(1), digestOf(sample(f[2])), sample(f[2]), 0)
	case "fetch":
		var list []string
		for i := range s.read.ReplicasToFetch().All() {
			s.read.RecordObjectRequest(i)
			list = append(list, fmt.Sprint(i))
		}
		return "from " + strings.Join(list, " ")
	case "answer":
		o := s.read.Merged()
		out := fmt.Sprintf("%v, replied %d, agreed %v, stale", values(o), s.read.CoveredOwnerCount(), s.read.ReplicasAgree())
		for i := range (s.read.ObjectKnown &^ s.read.ReplicasWithDigest(digestOf(o))).All() {
			out += fmt.Sprint(" ", i)
		}
		return out
	case "fail":
		if s.read != nil {
			s.read.RecordFailure(number(1))
			break
		}
		s.write.RecordFailure(s.next)
		s.next++
	case "acked", "durable":
		s.write.RecordAck(s.next, f[0] == "durable")
		s.next++
	case "applied": // the last one, so that others do not get in between
		s.write.RecordAckPendingSync(s.write.Owners.Replicas.Count() - 1)
	case "synced":
		s.write.RecordAck(s.write.Owners.Replicas.Count()-1, true)
	case "unsynced":
		s.write.RecordFailure(s.write.Owners.Replicas.Count() - 1)
	default:
		t.Fatalf("unknown step %q", line)
	}
	if s.read != nil {
		return s.read.Verdict().String()
	}
	return fmt.Sprintf("%v acked %d durable %d", s.write.Verdict(), s.write.Acked.Count(), s.write.Durable.Count())
}

// sample returns objects by name: "-" was never written; a, b and c are concurrent first writes;
// "ab" is b superseding a.
func sample(name string) vclock.Object {
	var o vclock.Object
	if name == "-" {
		return o
	}
	for i, r := range name {
		o, _ = o.Put(vclock.Actor(r), o.Clock, vclock.Sibling{
			Time: uint64(i + 1), Value: []byte(name[:i+1]),
		})
	}
	return o
}

func digestOf(o vclock.Object) uint64 {
	if o.Empty() {
		return 0
	}
	return ring.Digest(vclock.AppendObject(nil, o))
}

// values lists what siblings hold.
func values(o vclock.Object) (out []string) {
	for _, s := range o.Siblings {
		if !s.Tombstone {
			out = append(out, string(s.Value))
		}
	}
	slices.Sort(out)
	return out
}

// For n up to 5, all w and dw, and every order and mix of responses, the verdict must match a count
// of the final responses, and must be reached at the first response after which it cannot change.
func TestWriteTallyEveryOrder(t *testing.T) {
	cases := 0
	for n := 1; n <= 5; n++ {
		for w := 1; w <= n; w++ {
			for dw := 0; dw <= w; dw++ {
				cases += walkWrites(t, Write{RequiredQuorums: of(n, w, dw)}, "")
			}
		}
	}
	t.Logf("%d states", cases)
}

// walkWrites explores every outcome for the next replica. The first replica may have an fsync in
// progress, which can end at any point.
func walkWrites(t *testing.T, tally Write, path string) int {
	t.Helper()
	states := 1
	got, want := tally.Verdict(), Pending
	switch g := tally.Owners; {
	case tally.Acked.Count() >= g.Need && tally.Durable.Count() >= g.NeedDurable:
		want = Won
	case !reachable(tally):
		want = Lost
	}
	if got != want {
		t.Fatalf("%+v after %q: got %v, want %v", tally, path, got, want)
	}
	step := func(name string, do func(next *Write)) {
		next := tally
		do(&next)
		states += walkWrites(t, next, path+" "+name)
	}
	if i := (tally.Acked | tally.Failed).Count(); i < tally.Owners.Replicas.Count() {
		step("acked", func(next *Write) { next.RecordAck(i, false) })
		step("durable", func(next *Write) { next.RecordAck(i, true) })
		step("failed", func(next *Write) { next.RecordFailure(i) })
		if i == 0 {
			step("applied", func(next *Write) { next.RecordAckPendingSync(i) })
		}
	}
	if tally.Syncing != 0 {
		step("synced", func(next *Write) { next.RecordAck(0, true) })
		step("unsynced", func(next *Write) { next.RecordFailure(0) })
	}
	return states
}

// reachable assumes the best outcome for all outstanding responses.
func reachable(t Write) bool {
	for i := range (t.Owners.Replicas&^(t.Acked|t.Failed) | t.Syncing).All() {
		t.RecordAck(i, true)
	}
	return t.Acked.Count() >= t.Owners.Need && t.Durable.Count() >= t.Owners.NeedDurable
}

// For n up to 5, all r, and every order and mix of fresh, stale, empty, failing and unresponsive
// replicas: the read is won with exactly r covered replicas, returns the merge of their objects,
// and is lost exactly when r is out of reach.
func TestReadTallyEveryOrder(t *testing.T) {
	states := 0
	for n := 1; n <= 5; n++ {
		behaviours := 4 // old, new, failing, silent
		total := 1
		for range n {
			total *= behaviours
		}
		for mix := range total {
			kinds := make([]int, n)
			for i, m := 0, mix; i < n; i, m = i+1, m/behaviours {
				kinds[i] = m % behaviours
			}
			for r := 1; r <= n; r++ {
				w := readWalk{t: t, kinds: kinds, old: sample("a"), new: sample("ab")}
				w.dOld, w.dNew = digestOf(w.old), digestOf(w.new)
				w.walk(Read{RequiredQuorums: of(n, r, 0)}, 0)
				states += w.states
			}
		}
	}
	t.Logf("%d states", states)
}

type readWalk struct {
	t          *testing.T
	kinds      []int
	old, new   vclock.Object
	dOld, dNew uint64
	states     int
}

// walk explores each outstanding replica as the next to respond. object says whether the first one
// sends its object.
func (w *readWalk) walk(tally Read, answered Set) {
	w.states++
	n, r, failed := tally.Owners.Replicas.Count(), tally.Owners.Need, tally.Failed.Count()
	switch v := tally.Verdict(); v {
	case Won:
		if got := tally.CoveredOwnerCount(); got < r {
			w.t.Fatalf("won with %d of %d", got, r)
		}
		w.checkAnswer(&tally)
		return
	case Lost:
		if n-failed >= r {
			w.t.Fatalf("got Lost with %d of n=%d failed, want another verdict while r=%d is reachable", failed, n, r)
		}
		return
	case NeedsFetch:
		asked := map[uint64]bool{}
		list := tally.ReplicasToFetch()
		for i := range list.All() {
			tally.RecordObjectRequest(i)
			if asked[tally.responses[i].digest] {
				w.t.Fatalf("two fetches for one digest")
			}
			asked[tally.responses[i].digest] = true
		}
		if list == 0 {
			w.t.Fatal("fetch without anything to fetch")
		}
		for _, fail := range []bool{false, true} {
			next := tally
			next.responses = slices.Clone(tally.responses)
			for i := range list.All() {
				if fail {
					next.RecordFailure(i)
				} else {
					w.reply(&next, i, true)
				}
			}
			w.walk(next, answered)
		}
		return
	case Pending:
		if n-failed < r {
			w.t.Fatalf("got Pending with %d of n=%d left, want at least r=%d left", n-failed, n, r)
		}
	}
	for i := range n {
		if answered.Has(i) || w.kinds[i] == 3 {
			continue
		}
		next := tally
		next.responses = slices.Clone(tally.responses)
		w.reply(&next, i, answered == 0) // the first sends the object, the others digests
		w.walk(next, answered|1<<i)
	}
}

func (w *readWalk) reply(tally *Read, i int, object bool) {
	o, d := w.old, w.dOld
	switch w.kinds[i] {
	case 1:
		o, d = w.new, w.dNew
	case 2:
		tally.RecordFailure(i)
		return
	}
	if object {
		tally.RecordObject(i, d, o, 0)
	} else {
		tally.RecordDigest(i, d, 0)
	}
}

func (w *readWalk) checkAnswer(tally *Read) {
	anyNew, anyOld := false, false
	for i := range tally.ObjectKnown.All() {
		anyNew = anyNew || w.kinds[i] == 1
		anyOld = anyOld || w.kinds[i] == 0
	}
	want := w.dOld
	if anyNew {
		want = w.dNew
	}
	if got := digestOf(tally.Merged()); got != want {
		w.t.Fatalf("merged digest: got %v, want %v; responses %+v", got, want, tally.responses)
	}
	if got, want := tally.ReplicasAgree(), !(anyNew && anyOld); got != want {
		w.t.Fatalf("agreed: got %v, want %v", got, want)
	}
	for i := range tally.ObjectKnown.All() {
		if got := tally.ReplicasWithDigest(want).Has(i); got != (w.kinds[i] == 1 || !anyNew) {
			w.t.Fatalf("replica %d is up to date: got %v, want %v", i, got, !got)
		}
	}
}
