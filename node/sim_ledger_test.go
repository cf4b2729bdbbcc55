package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/ring"
)

// The ledger records writes together with the nodes that acknowledged them. The history checker
// requires every acknowledged write to survive, so it cannot judge runs that give up disks or whole
// regions. The ledger can tell exactly which writes such a run may lose. Its writes to a key never
// overlap and all clocks are right, so their order is known.

// ledgerKeysPerBucket is large enough for each node to own some keys that a round writes.
const ledgerKeysPerBucket = 12

// ledgerKey is a key and its history.
type ledgerKey struct {
	bucket, name string
	settings     api.Bucket
	writes       []ledgerWrite // in order: the values that the last audit found, and all writes since
}

// ledgerWrite is a write that was or may have been applied.
type ledgerWrite struct {
	value    string        // unique in the run; "" for a delete
	replaces []string      // the values that the client had read
	ackedBy  []ring.NodeID // the nodes that synced it; none if the outcome is unknown
	audited  bool          // all owners had it at the last audit
	origin   string        // for messages
}

func (w ledgerWrite) String() string {
	if w.value == "" {
		return fmt.Sprintf("delete %v (%s)", w.replaces, w.origin)
	}
	return fmt.Sprintf("put %s over %v (%s)", w.value, w.replaces, w.origin)
}

func (w ledgerWrite) acknowledged() bool { return w.audited || len(w.ackedBy) > 0 }

// durability is what the cluster owes to a write.
type durability int

const (
	mayBeLost      durability = iota // it was not acknowledged, or only by disks that were wiped
	mayBeRecovered                   // only removed nodes had it, so it may be in the recovery bucket
	mustBeApplied
)

// addLedgerBucket creates a bucket, given its kind and its n, and adds its keys to the ledger.
func (s *simulation) addLedgerBucket(args []string) error {
	if len(args) != 2 {
		return errors.New("ledger needs siblings, lww or linearizable, and n=")
	}
	n, err := strconv.Atoi(strings.TrimPrefix(args[1], "n="))
	if err != nil {
		return err
	}
	settings := api.DefaultBucket
	settings.N = n
	if args[0] == api.Linearizable {
		settings.Consistency = api.Linearizable
	} else {
		settings.Resolve = args[0]
	}
	bucket := fmt.Sprint(args[0], n)
	for i := range ledgerKeysPerBucket {
		s.ledger = append(s.ledger, &ledgerKey{bucket: bucket, name: fmt.Sprint("k", i), settings: settings})
	}
	return s.setBucket("n1", bucket, settings)
}

// writeRound overwrites or deletes about half of the ledger's keys, through one node and at one
// level. The round's number selects the keys, so that shrinking does not change the other rounds.
func (s *simulation) writeRound(args []string) error {
	if len(args) != 3 {
		return errors.New("round needs a number, a node and a level")
	}
	number, err := strconv.ParseUint(args[0], 10, 64)
	if err != nil {
		return err
	}
	h, err := s.host(args[1])
	if err != nil {
		return err
	}
	c, err := s.client(h.name)
	if err != nil {
		return err
	}
	defer c.Close()

	s.logEvent("round %s", strings.Join(args, " "))
	random := rand.New(rand.NewPCG(number, 97))
	var writers sync.WaitGroup
	for _, key := range s.ledger {
		if random.IntN(2) == 0 {
			continue
		}
		value := pick(random, "v"+args[0], "v"+args[0], "")
		writers.Go(func() { s.readAndWrite(c, h, key, value, args[2]) })
	}
	writers.Wait()
	s.withClusterLocked(func() {
		if s.inSecondRing(h) {
			s.deployment.usedRings[layoutOf(h).ClusterID()] = true
		}
	})
	return nil
}

// readAndWrite replaces what it can read of a key with a value, or deletes it if value is "".
func (s *simulation) readAndWrite(c *client.Client, through *simHost, key *ledgerKey, value, level string) {
	ctx := context.Background()
	options := client.Options{FullReceipt: true}
	tunable := key.settings.Consistency != api.Linearizable
	if tunable {
		options = client.Options{FullReceipt: true, R: level, W: level, DW: level}
	}
	write := ledgerWrite{value: value}
	read, err := c.With(options).Get(ctx, key.bucket, key.name)
	if err != nil {
		s.countEvent("writes not sent, because the read failed")
		return
	}
	write.replaces = ledgerValues(read)
	if value == "" && len(write.replaces) == 0 {
		return
	}
	if tunable {
		options.Context = cmp.Or(read.Context, client.NoContext)
	}

	var written *api.Object
	if value == "" {
		written, err = c.With(options).Delete(ctx, key.bucket, key.name)
	} else {
		written, err = c.With(options).Put(ctx, key.bucket, key.name, []byte(value))
	}
	var refusal *client.Error
	if errors.As(err, &refusal) && refusal.Outcome == api.NotApplied {
		return
	}
	write.origin = fmt.Sprintf("at %v, level %s, ", time.Since(s.began).Round(time.Millisecond), level)
	if err != nil {
		write.origin += formatError(err)
	} else {
		s.withClusterLocked(func() { s.recordReceipt(&write, through, written.Receipt) })
	}
	key.writes = append(key.writes, write)
	s.logEvent("%s/%s: %v", key.bucket, key.name, write)
}

// recordReceipt records which nodes have synced a write. The caller holds s.busy.
func (s *simulation) recordReceipt(write *ledgerWrite, through *simHost, receipt api.Receipt) {
	write.origin += "synced by"
	for _, h := range s.hosts {
		// Of two nodes with one name, a receipt means the one in the coordinator's ring.
		hasNamesake := slices.ContainsFunc(s.hosts, func(o *simHost) bool { return o != h && o.nodeName() == h.nodeName() })
		if hasNamesake && h.hasLostDisk() != through.hasLostDisk() {
			continue
		}
		synced := func(r api.ReplicaReceipt) bool { return r.Node == h.nodeName() && r.Durable }
		if slices.ContainsFunc(receipt.Replicas, synced) {
			write.ackedBy = append(write.ackedBy, h.id)
			write.origin += " " + h.name
		}
	}
	if len(write.ackedBy) == 0 {
		s.problem("receipt: no replica has synced an acknowledged write: %+v", receipt)
	}
	s.countEvent("acknowledged writes")
}

func ledgerValues(object *api.Object) (values []string) {
	for _, v := range object.Values {
		values = append(values, string(v.Data))
	}
	return values
}

// durabilityOf decides what the cluster owes to a write, after all fenced nodes have been wiped.
func (s *simulation) durabilityOf(w ledgerWrite) durability {
	if w.audited {
		return mustBeApplied
	}
	owed := mayBeLost
	for _, h := range s.hosts {
		if !slices.Contains(w.ackedBy, h.id) || h.hasLostDisk() {
			continue
		}
		if !s.deployment.removed[h.id] {
			return mustBeApplied
		}
		owed = mayBeRecovered
	}
	return owed
}

// auditLedger compares each key with its history, which it then replaces with the current values.
// All replicas must have converged.
func (s *simulation) auditLedger() error {
	c, err := s.client("n1")
	if err != nil {
		return err
	}
	defer c.Close()
	errs := make([]error, len(s.ledger))
	var readers sync.WaitGroup
	for i, key := range s.ledger {
		readers.Go(func() { errs[i] = s.auditKey(c, key) })
	}
	readers.Wait()
	return errors.Join(errs...)
}

func (s *simulation) auditKey(c *client.Client, key *ledgerKey) error {
	live, err := c.Get(context.Background(), key.bucket, key.name)
	if err != nil {
		return fmt.Errorf("read %s/%s: %w", key.bucket, key.name, err)
	}
	recovered, err := c.Get(context.Background(), key.bucket+"~recovered", key.name)
	if err != nil {
		return fmt.Errorf("read the recovered values of %s/%s: %w", key.bucket, key.name, err)
	}
	values := ledgerValues(live)
	saved := ledgerValues(recovered)
	s.withClusterLocked(func() {
		violation := cmp.Or(s.unexpectedValue(key, values), s.missingValue(key, values, saved), s.missingDelete(key, values, saved))
		if violation != "" {
			s.problem("%s: %s/%s is %v after %v", violation, key.bucket, key.name, values, key.writes)
		}
	})
	key.writes = nil
	for _, value := range values {
		key.writes = append(key.writes, ledgerWrite{value: value, audited: true, origin: "audited"})
	}
	return nil
}

// lastWriteWins reports whether a write also replaces the earlier values that it has not seen.
func (k *ledgerKey) lastWriteWins() bool {
	return k.settings.Resolve == "lww" || k.settings.Consistency == api.Linearizable
}

// unexpectedValue describes a value that the key must not have, or returns "".
func (s *simulation) unexpectedValue(key *ledgerKey, values []string) string {
	for _, value := range values {
		at := slices.IndexFunc(key.writes, func(w ledgerWrite) bool { return w.value == value })
		if at < 0 {
			return fmt.Sprintf("phantom: %s was refused, or was gone at the last audit", value)
		}
		for _, later := range key.writes[at+1:] {
			if s.durabilityOf(later) != mustBeApplied {
				continue
			}
			if slices.Contains(later.replaces, value) {
				return fmt.Sprintf("zombie: %s is back", value)
			}
			if key.lastWriteWins() && key.writes[at].acknowledged() {
				return fmt.Sprintf("reordered: %s has won over a later write", value)
			}
		}
	}
	return ""
}

// missingValue describes an acknowledged value that has disappeared for no reason, or returns "".
func (s *simulation) missingValue(key *ledgerKey, values, recovered []string) string {
	for at, w := range key.writes {
		if w.value == "" || slices.Contains(values, w.value) || key.mayBeReplaced(at) {
			continue
		}
		switch owed := s.durabilityOf(w); {
		case owed == mustBeApplied:
			return fmt.Sprintf("lost: %s is gone", w.value)
		case owed == mayBeLost:
			s.countEvent("values that were legitimately lost")
		case slices.Contains(recovered, w.value):
			s.countEvent("values in a recovery bucket")
		default:
			return fmt.Sprintf("dropped: %s of a removed node was neither merged nor saved", w.value)
		}
	}
	return ""
}

// missingDelete describes a delete of a removed node that has left no trace, or returns "".
func (s *simulation) missingDelete(key *ledgerKey, values, recovered []string) string {
	isLive := func(value string) bool { return slices.Contains(values, value) }
	isSaved := func(w ledgerWrite) bool { return slices.Contains(recovered, w.value) }
	hasMarker := slices.ContainsFunc(recovered, func(value string) bool { return strings.Contains(value, "deleted_at") })
	for at, w := range key.writes {
		if w.value != "" || s.durabilityOf(w) != mayBeRecovered || !slices.ContainsFunc(w.replaces, isLive) {
			continue
		}
		if !hasMarker && !slices.ContainsFunc(key.writes[at+1:], isSaved) {
			return "dropped: a delete of a removed node was neither merged nor saved"
		}
		s.countEvent("deletes in a recovery bucket")
	}
	return ""
}

// mayBeReplaced reports whether another write may have replaced the value of a write. One that got
// no response may have been applied at any later time.
func (k *ledgerKey) mayBeReplaced(at int) bool {
	for i, other := range k.writes {
		mayBeLater := i > at || i < at && !other.acknowledged()
		if slices.Contains(other.replaces, k.writes[at].value) || k.lastWriteWins() && mayBeLater {
			return true
		}
	}
	return false
}
