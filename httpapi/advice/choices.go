package advice

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/staleness"
	"github.com/rondodb/rondo/ring"
)

const (
	// minReadSamples is the number of reads from which a share is given. If none of them is stale, the
	// true share is below 0.6 % with a confidence of 95 %.
	minReadSamples = 500

	// minLatencySamples is the number of requests from which a median is given.
	minLatencySamples = 100
)

// blocksAutoRemoval is a consequence of default levels that leave a write on fewer disks than a quorum.
const blocksAutoRemoval = "As a default, it blocks the automatic removal of dead nodes, because one may hold the only copy of a write."

// bucket holds everything that the advice for one bucket depends on.
type bucket struct {
	name     string
	settings request.Bucket
	regions  []ring.Region
	stats    staleness.Stats
}

func (b *bucket) advise() api.BucketAdvice {
	return api.BucketAdvice{
		Bucket: b.name,
		R:      api.Level(b.settings.R.String()),
		W:      api.Level(b.settings.W.String()),
		DW:     api.Level(b.settings.DW.String()),
		Choices: []api.Choice{
			b.choice("r=one", b.readOne),
			b.choice("local", b.local),
			b.choice("w=one", b.writeOne),
			b.choice("dw=0", b.writeUnsynced),
		},
	}
}

// choice completes what describe returns.
func (b *bucket) choice(name string, describe func() api.Choice) api.Choice {
	choice := notApplicable("A linearizable bucket always uses a majority.")
	if !b.settings.Linearizable {
		choice = describe()
	}
	choice.Choice = name
	if choice.InUse {
		choice.Request = ""
		choice.Command = ""
	}
	return choice
}

func notApplicable(reason string) api.Choice {
	return api.Choice{State: api.ChoiceNotApplicable, Summary: reason}
}

// setting is a consistency level of a bucket.
type setting struct{ name, level string }

// setAdvice fills in the request and the command that apply changes to the bucket.
func (b *bucket) setAdvice(choice *api.Choice, changes ...setting) {
	var fields, flags []string
	for _, change := range changes {
		fields = append(fields, fmt.Sprintf("%q:%q", change.name, change.level))
		flags = append(flags, "--"+change.name, change.level)
	}
	choice.Request = fmt.Sprintf("PATCH /v1/buckets/%s {%s}", b.name, strings.Join(fields, ","))
	choice.Command = "rondo buckets set " + humanize.Arguments(strings.Join(flags, " "), b.name)
}

func (b *bucket) readOne() api.Choice {
	if b.readTolerance(1) == 0 {
		return notApplicable("Each key has only one replica.")
	}
	choice := measuredReads(&b.stats.Reads[staleness.ReadOne])
	choice.InUse = b.settings.R == 1
	choice.ToleratedFailures = new(b.readTolerance(1))
	choice.ToleratedNow = new(b.readTolerance(b.settings.R))
	choice.Consequences = []string{"A client may not see its own write, unless it sends the context of its session."}
	choice.Consequences = append(choice.Consequences, b.readReplicaCaveat()...)
	b.setAdvice(&choice, setting{"r", "one"})
	return choice
}

func (b *bucket) local() api.Choice {
	if len(b.regions) < 2 {
		return notApplicable("The cluster has one region, so local is the same as quorum.")
	}
	choice := measuredReads(&b.stats.Reads[staleness.ReadLocal])
	if savings := &b.stats.WriteSavings[staleness.WriteLocal]; savings.Count() >= minLatencySamples {
		saving := savings.Quantile(0.5)
		choice.WriteSavingMS = milliseconds(saving)
		choice.Summary += fmt.Sprintf(" Writes save about %s, measured on %s.", approximate(saving), humanize.Plural(savings.Count(), "write"))
	}

	// Levels that are already weaker than local stay as they are.
	after := b.settings
	var changes []setting
	if spansRegions(after.R) {
		after.R = request.LocalQuorum
		changes = append(changes, setting{"r", "local"})
	}
	if spansRegions(after.W) {
		after.W = request.LocalQuorum
		changes = append(changes, setting{"w", "local"})
		if spansRegions(after.DW) || after.DW.RequiredReplicas(after.N) > after.W.RequiredReplicas(after.N) {
			changes = append(changes, setting{"dw", "local"})
		}
	}
	choice.InUse = len(changes) == 0
	choice.ToleratedFailures = new(min(b.readTolerance(after.R), b.writeTolerance(after.W)))
	choice.ToleratedNow = new(min(b.readTolerance(b.settings.R), b.writeTolerance(b.settings.W)))
	choice.Consequences = []string{
		"Each primary region keeps working when it is cut off, but a region that is lost takes its latest writes with it.",
		"The share of stale reads applies to the writes as they were made. Once writes are local too, other regions miss them for as long as the replication lag.",
	}
	choice.Consequences = append(choice.Consequences, b.readReplicaCaveat()...)
	b.setAdvice(&choice, changes...)
	return choice
}

// readReplicaCaveat returns what the figures of a read level leave out if there is a read replica.
func (b *bucket) readReplicaCaveat() []string {
	if !slices.ContainsFunc(b.regions, func(region ring.Region) bool { return region.ReadReplica }) {
		return nil
	}
	return []string{"Reads in a read replica miss writes for as long as its replication lag. The figures include only those that already use one or local."}
}

func spansRegions(level request.Level) bool {
	return level == request.Quorum || level == request.EachQuorum || level == request.All
}

func (b *bucket) writeOne() api.Choice {
	if b.writeTolerance(1) == 0 {
		return notApplicable("Each key has only one replica that accepts writes.")
	}
	choice := measuredWrites(&b.stats.WriteSavings[staleness.WriteOne], b.settings.W == 1, "on one node only")
	choice.ToleratedFailures = new(b.writeTolerance(1))
	choice.ToleratedNow = new(b.writeTolerance(b.settings.W))
	choice.Consequences = []string{
		"The failure of a single node can lose an acknowledged write.",
		"Even quorum reads can then be stale. How often is known only after trying.",
	}
	if b.settings.N > 1 {
		choice.Consequences = append(choice.Consequences, blocksAutoRemoval)
	}
	b.setAdvice(&choice, setting{"w", "one"})
	if dw := b.settings.DW; dw != request.None && dw != 1 && dw != request.Quorum {
		b.setAdvice(&choice, setting{"w", "one"}, setting{"dw", "quorum"}) // no other level may exceed w
	}
	return choice
}

func (b *bucket) writeUnsynced() api.Choice {
	choice := measuredWrites(&b.stats.WriteSavings[staleness.WriteUnsynced], b.settings.DW == request.None, "on no disk")
	choice.ToleratedFailures = new(b.writeTolerance(b.settings.W))
	choice.ToleratedNow = choice.ToleratedFailures
	choice.Consequences = []string{"A power failure of the replicas that acknowledged a write can lose it, until they next sync their disks."}
	if b.settings.N > 1 {
		choice.Consequences = append(choice.Consequences, blocksAutoRemoval)
	}
	b.setAdvice(&choice, setting{"dw", "0"})
	return choice
}

// measuredReads returns the figures of a read level.
func measuredReads(stats *staleness.ReadStats) api.Choice {
	choice := api.Choice{Samples: int64(stats.Samples()), SamplesNeeded: minReadSamples}
	if choice.Samples < choice.SamplesNeeded {
		return tooFewSamples(choice, "reads")
	}
	choice.State = api.ChoiceMeasured

	if stats.Saving.Count() > 0 {
		saving := stats.Saving.Quantile(0.5)
		choice.ReadSavingMS = milliseconds(saving)
		choice.Summary = fmt.Sprintf("Reads save about %s. ", approximate(saving))
	}
	share := float64(stats.Stale) / float64(stats.Reads)
	choice.StaleShare = &share
	reads := humanize.Plural(choice.Samples, "read")
	if stats.Stale == 0 {
		choice.Summary += fmt.Sprintf("None of %s would have been stale.", reads)
		return choice
	}

	choice.Summary += fmt.Sprintf("About %s of %s would have been stale", humanize.Percent(share), reads)
	if stats.Age.Count() > 0 {
		median := stats.Age.Quantile(0.5)
		p99 := stats.Age.Quantile(0.99)
		choice.StaleMS = milliseconds(median)
		choice.StaleP99MS = milliseconds(p99)
		choice.Summary += fmt.Sprintf(", typically by %s, and by up to %s (p99)", approximate(median), approximate(p99))
	}
	choice.Summary += "."
	return choice
}

// measuredWrites returns the figures of a write level. Loss has no rate, so they say for how long a
// write is exposed to it instead, which is the time saved.
func measuredWrites(savings *staleness.Histogram, inUse bool, exposure string) api.Choice {
	choice := api.Choice{InUse: inUse, Samples: int64(savings.Count()), SamplesNeeded: minLatencySamples}
	if choice.Samples < choice.SamplesNeeded {
		choice = tooFewSamples(choice, "writes")
		if inUse {
			choice.Summary += " Only writes at a stronger level show what this one saves."
		}
		return choice
	}

	saving := savings.Quantile(0.5)
	choice.State = api.ChoiceMeasured
	choice.WriteSavingMS = milliseconds(saving)
	choice.Summary = fmt.Sprintf("Writes save about %s, measured on %s. For at least that long, an acknowledged write may be %s.", approximate(saving), humanize.Plural(choice.Samples, "write"), exposure)
	return choice
}

func tooFewSamples(choice api.Choice, requests string) api.Choice {
	choice.State = api.ChoiceTooFewSamples
	choice.Summary = fmt.Sprintf("Too few samples: %s of the %s %s needed.", humanize.Count(choice.Samples), humanize.Count(choice.SamplesNeeded), requests)
	return choice
}

// toTwoDigits rounds an estimate to two significant digits, and to at least a microsecond.
func toTwoDigits(d time.Duration) time.Duration {
	unit := time.Microsecond
	for d/unit >= 100 {
		unit *= 10
	}
	return d.Round(unit)
}

func approximate(d time.Duration) string { return humanize.Duration(toTwoDigits(d)) }

func milliseconds(d time.Duration) *float64 {
	return new(float64(toTwoDigits(d).Microseconds()) / 1000)
}

// readTolerance returns how many nodes may fail while reads at a level succeed for every key, through
// every region. It follows the rules of quorum/levels.go.
func (b *bucket) readTolerance(level request.Level) int {
	if level == 1 || level == request.LocalQuorum {
		return b.tolerance(level, b.regions)
	}
	return b.primaryTolerance(level)
}

// writeTolerance is readTolerance for writes.
func (b *bucket) writeTolerance(level request.Level) int {
	needsOwner := !b.settings.Sloppy || b.settings.Merge || len(b.regions) != 1
	if needsOwner {
		return b.primaryTolerance(level)
	}
	members := b.regions[0].Members
	return max(members-level.RequiredReplicas(min(b.settings.N, members)), 0)
}

// primaryTolerance is the tolerance of a level that counts only in primary regions.
func (b *bucket) primaryTolerance(level request.Level) int {
	var primary []ring.Region
	for _, region := range b.regions {
		if !region.ReadReplica {
			primary = append(primary, region)
		}
	}
	return b.tolerance(level, primary)
}

func (b *bucket) tolerance(level request.Level, regions []ring.Region) int {
	if !level.IsRegional() && level != request.EachQuorum {
		return b.quorumTolerance(level, regions)
	}
	weakestRegion := math.MaxInt
	for i := range regions {
		weakestRegion = min(weakestRegion, b.quorumTolerance(level, regions[i:i+1]))
	}
	return weakestRegion
}

// quorumTolerance returns how many nodes may fail if a level counts the replicas in all these regions
// together, and the request needs an owner. A read does, because only owners have every key.
func (b *bucket) quorumTolerance(level request.Level, regions []ring.Region) int {
	replicas := 0
	for _, region := range regions {
		replicas += min(b.settings.N, region.Members)
	}
	spareReplicas := replicas - level.RequiredReplicas(replicas)
	if !b.settings.Sloppy || spareReplicas < 0 {
		return max(spareReplicas, 0)
	}

	// A region lacks a replica only once all its possible fallback replicas have failed too. Find the
	// regions in which the fewest failures break the quorum.
	tolerated := replicas - 1
	for subset := range 1 << len(regions) {
		owners := 0
		fallbacks := 0
		for i, region := range regions {
			if subset&(1<<i) != 0 {
				owners += min(b.settings.N, region.Members)
				fallbacks += max(region.Members-b.settings.N, 0)
			}
		}
		if owners > spareReplicas {
			tolerated = min(tolerated, spareReplicas+fallbacks)
		}
	}
	return tolerated
}
