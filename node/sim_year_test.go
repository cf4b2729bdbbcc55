package node

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cluster/jobs"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/internal/test/race"
)

// TestYearOfBackups runs nightly backups under faults, and compares the location with a model after each.
func TestYearOfBackups(t *testing.T) {
	race.SkipSlow(t)
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	days := effort.Pick(21, 365)
	first := cmp.Or(*singleSeed, *firstSeed)
	count := cmp.Or(*seedCount, effort.PickNightly[uint64](1, 10))
	if *singleSeed != 0 {
		count = 1
	}
	stores := []struct {
		name string
		open func(*testing.T) datedStore
	}{{"directory", newDatedDir}, {"S3", newDatedS3}}

	for seed := first; seed < first+count; seed++ {
		for i, s := range stores {
			t.Run(fmt.Sprintf("%s/seed=%d", s.name, seed), func(t *testing.T) {
				withAPI(t, nil, func(t *testing.T, a *apiTest) {
					newBackupYear(a, s.open(t), rand.New(rand.NewPCG(seed, uint64(i)))).run(days)
				})
			})
		}
	}
}

const (
	oneDay = 24 * time.Hour

	// The retention rules.
	yearKeptDays  = 3
	yearKeptWeeks = 3

	yearKeys = 60 // in each bucket

	// yearMaxBytes bounds the size of the location. That is a few times its usual peak.
	yearMaxBytes = 200_000
)

var yearBuckets = map[string]string{
	"siblings":     `{"resolve":"siblings"}`,
	"lww":          `{"resolve":"lww"}`,
	"merge":        mergeSettings,
	"linearizable": linearizableSettings,
}

// yearMarker matches the part of a value that no other value has.
var yearMarker = regexp.MustCompile(`marker-[0-9a-f]{16}`)

// The faults of a backupYear.
const (
	faultKill       = "kills"
	faultFull       = "backups that found the location full"
	faultFlip       = "flipped bits"
	faultFileClone  = "clones of files"
	faultBlockClone = "clones of blocks"
	faultRestore    = "restores of obsolete backups"
)

// faultIntervals has the average number of days between two faults of each kind.
var faultIntervals = map[string]int{faultKill: 5, faultFull: 12, faultFlip: 8, faultFileClone: 90, faultBlockClone: 40, faultRestore: 20}

// yearEvents are what a whole year must include besides the faults, or a check would have proved nothing.
var yearEvents = []string{
	"flips in data", "flips in backups", "flips in state", "damage found on a later night", "damaged manifests deleted",
	"incremental backups", "takeovers by another node", "deletions in a full location", "deleted values that are gone",
	"exact restores", "restores of damaged backups",
}

// backupYear is a cluster that runs for a few seconds each night, because idle nodes are costly to simulate.
type backupYear struct {
	*jobTest
	random     *rand.Rand
	faulty     *faultyLocation
	encrypt    func(*jobs.Config)
	encrypts   bool // whether nodes that start from now on do
	identities backup.Identities

	day         int
	nextFault   map[string]int // days, by kind
	events      eventCounts
	stepsPerRun int64 // of the last backup without a fault; see faultyLocation.steps

	// The model.
	current   bucketContents
	saved     map[string]*savedBackup // by ID
	flippedOn map[string]int          // days, by the name of a data file or a manifest
	deletedOn map[string]int          // days, by the marker of a value that was deleted or replaced
}

// bucketContents has the sorted values of each "bucket/key".
type bucketContents map[string][]string

func (c bucketContents) add(bucket string, object api.Object) {
	name := bucket + "/" + string(object.Key)
	for _, value := range object.Values {
		c[name] = append(c[name], string(value.Data))
	}
	slices.Sort(c[name])
}

// savedBackup is what the model knows about a backup.
type savedBackup struct {
	*backup.Backup
	day      int
	contents bucketContents
	manifest string // the name of that file

	isReported bool // as damaged
	heldOn     int  // the day on which a restore kept it from being pruned
}

func newBackupYear(a *apiTest, s datedStore, random *rand.Rand) *backupYear {
	y := &backupYear{
		jobTest:   &jobTest{apiTest: a},
		random:    random,
		faulty:    newFaultyLocation(s),
		encrypt:   encrypting(a.t),
		nextFault: map[string]int{},
		events:    eventCounts{},
		saved:     map[string]*savedBackup{},
		flippedOn: map[string]int{},
		deletedOn: map[string]int{},
	}
	for _, kind := range slices.Sorted(maps.Keys(faultIntervals)) {
		y.nextFault[kind] = 2 + random.IntN(5)
	}
	var encrypted jobs.Config
	y.encrypt(&encrypted)
	var err error
	y.identities, err = backup.ReadIdentities(encrypted.IdentityFile)
	require.NoError(a.t, err)

	keep := keeping(a.t, fmt.Sprintf("%dd,%dw", yearKeptDays, yearKeptWeeks))
	a.s.configureJobs = func(c *jobs.Config) {
		c.Location = "/backups"
		c.Store = y.faulty.newUser(c.Name)
		c.Interval = oneDay
		c.MinScrubBytes = 1 // or each backup would verify all of this small location
		keep(c)
		if y.encrypts {
			y.encrypt(c)
		}
	}
	return y
}

// run simulates a number of days, and some more if chance has left out a kind of fault.
func (y *backupYear) run(days int) {
	defer func() {
		y.t.Logf("after %d days, the location has %d bytes: %v", y.day, y.faulty.used.Load(), y.events)
		if y.t.Failed() {
			y.t.Log(y.s.log.tail(150))
		}
	}()
	missing := slices.Collect(maps.Keys(faultIntervals))
	if days >= 365 {
		missing = append(missing, yearEvents...)
	}
	y.createCluster()
	for y.day = 0; y.day < days || len(missing) > 0; y.day++ {
		require.Less(y.t, y.day, days+60, "there were no %q", missing)
		time.Sleep(time.Until(time.Now().Truncate(oneDay).Add(oneDay)))
		y.s.logEvent("day %d", y.day)
		y.encrypts = y.day >= days/2
		y.runNight()
		if y.day%14 == 13 || y.day == days-1 {
			y.restoreAll()
		}
		if y.isDue(faultFlip) {
			y.flipBit()
		}
		missing = slices.DeleteFunc(missing, func(kind string) bool { return y.events[kind] > 0 })
	}
}

// createCluster leaves the nodes running, shortly before their first backup.
func (y *backupYear) createCluster() {
	time.Sleep(oneDay - 20*time.Second)
	y.do("cluster 3")
	for _, bucket := range slices.Sorted(maps.Keys(yearBuckets)) {
		y.createBucket(bucket, yearBuckets[bucket])
		for key := range yearKeys {
			y.ok("n1", http.MethodPut, fmt.Sprintf("kv/%s/k%d", bucket, key), y.newValue())
		}
	}
	y.current = readYearBuckets(y.apiTest)
}

func (y *backupYear) newValue() string {
	return fmt.Sprintf(`{"text":"marker-%016x"}`, y.random.Uint64())
}

func readYearBuckets(a *apiTest) bucketContents {
	contents := bucketContents{}
	for bucket := range yearBuckets {
		page := decodeResponse[api.Page[api.Object]](a.t, a.ok("n1", http.MethodGet, "kv/"+bucket+"?values=true", ""))
		for _, object := range page.Keys {
			contents.add(bucket, object)
		}
	}
	return contents
}

// changeData changes so few keys that files can reach the age limit for reuse.
func (y *backupYear) changeData() {
	changes := y.random.IntN(3)
	if changes == 0 {
		return
	}
	buckets := slices.Sorted(maps.Keys(yearBuckets))
	for range changes {
		bucket := buckets[y.random.IntN(len(buckets))]
		name := fmt.Sprintf("%s/k%d", bucket, y.random.IntN(yearKeys))
		switch choice := y.random.IntN(3); {
		case choice == 0:
			y.ok("n1", http.MethodDelete, "kv/"+name, "")
		case choice == 1 && bucket == "siblings":
			y.ok("n1", http.MethodPut, "kv/"+name+"?context=none", y.newValue())
		default:
			y.ok("n1", http.MethodPut, "kv/"+name, y.newValue())
		}
	}

	before := fmt.Sprint(y.current)
	y.current = readYearBuckets(y.apiTest)
	after := fmt.Sprint(y.current)
	for _, marker := range yearMarker.FindAllString(before, -1) {
		if !strings.Contains(after, marker) {
			y.deletedOn[marker] = y.day
		}
	}
}

// isDue reports whether to try a fault today. It stays due until recordFault says that it had its effect.
func (y *backupYear) isDue(kind string) bool { return y.day >= y.nextFault[kind] }

func (y *backupYear) recordFault(kind string) {
	y.s.logEvent("one of the %s", kind)
	y.events[kind]++
	y.nextFault[kind] = y.day + 2 + y.random.IntN(2*faultIntervals[kind]-3)
}

// runNight starts the nodes, which make up for the backup that they have missed, and stops them again.
func (y *backupYear) runNight() {
	if y.isDue(faultFileClone) {
		clone, end := y.clone(copyFiles)
		y.wantRefused(clone, faultFileClone)
		end()
	}
	var blockClone *jobTest
	if y.isDue(faultBlockClone) {
		var end func()
		blockClone, end = y.clone(copyBlocks)
		defer end()
	}
	finishRestore := y.startRestoreIfDue()

	succeeded := y.backUpUnderFaults()
	finishRestore(succeeded)
	listing := decodeResponse[api.Backups](y.t, y.ok("n1", http.MethodGet, "backups", ""))
	y.checkBackups(listing)
	if succeeded {
		y.checkDamageReports(listing)
		y.checkRetention()
		y.deleteDamaged()
		y.checkNothingElseIsStored()
	} else {
		y.deleteOldest()
	}
	y.faulty.capacity.Store(0)
	if succeeded && y.day%7 == 0 {
		y.checkDeletedValuesAreGone()
	}
	y.changeData()
	y.do("drain all")

	if blockClone != nil && succeeded { // the original must have used the location since the snapshot
		y.wantRefused(blockClone, faultBlockClone)
	}
}

// backUpUnderFaults waits for the scheduled backup, which may only fail because the location is full.
func (y *backupYear) backUpUnderFaults() (succeeded bool) {
	l := y.faulty
	firstStep := l.steps.Load()
	if y.isDue(faultKill) {
		l.killAt.Store(firstStep + 1 + y.random.Int64N(y.stepsPerRun))
		defer l.killAt.Store(0)
	}
	if y.isDue(faultFull) {
		l.capacity.Store(l.used.Load() + y.random.Int64N(1<<y.random.IntN(14)))
	}

	job := y.awaitScheduledBackup(y.jobTest)
	y.startAll()
	if job.State != api.JobSucceeded && y.isDue(faultFull) {
		require.Contains(y.t, job.Error, "no space left")
		require.Contains(y.t, job.Error, "DELETE /v1/backups/")
		y.recordFault(faultFull)
		return false
	}
	require.Equal(y.t, api.JobSucceeded, job.State, job.Error)
	if job.Attempt == 1 {
		y.stepsPerRun = l.steps.Load() - firstStep
	}
	return true
}

// awaitScheduledBackup starts a cluster, and returns today's job once all running nodes know its result.
func (y *backupYear) awaitScheduledBackup(cluster *jobTest) (job api.Job) {
	for _, h := range cluster.s.hosts {
		cluster.do("start " + h.name)
	}
	today := time.Now().Truncate(oneDay)
	require.NoError(y.t, poll.Wait(3*time.Minute, 50*time.Millisecond, func() error {
		y.crashVictim()
		for _, h := range cluster.s.up() {
			recent, err := h.running().jobs.Jobs(y.t.Context())
			if err != nil {
				return err
			}
			if len(recent) == 0 || recent[0].Started.Before(today) || !recent[0].State.IsFinal() {
				return fmt.Errorf("%s knows no result of today's backup", h.name)
			}
			job = recent[0]
		}
		return nil
	}))
	require.True(y.t, job.Scheduled)
	return job
}

// crashVictim crashes the node whose process the location has killed, if there is one.
func (y *backupYear) crashVictim() {
	if len(y.faulty.victims) == 0 {
		return
	}
	victim := <-y.faulty.victims
	y.do("crash " + victim.node)
	close(victim.crashed)
	y.recordFault(faultKill)
	if y.events[faultKill]%8 == 0 { // rarely, because the others wait for half a minute
		y.events["takeovers by another node"]++
		return
	}
	y.do("start " + victim.node)
}

func (y *backupYear) wantRefused(clone *jobTest, kind string) {
	before := y.faulty.steps.Load()
	require.Contains(y.t, y.awaitScheduledBackup(clone).Error, notOwner)
	require.Equal(y.t, before, y.faulty.steps.Load(), "the clone has changed the location")
	y.recordFault(kind)
}

// startTestCluster starts a new cluster that can restore from a store.
func (y *backupYear) startTestCluster(s store.Store) (cluster *jobTest, end func()) {
	other, end := y.otherSimulation()
	other.s.configureJobs = func(c *jobs.Config) {
		c.Location = "/backups"
		c.Store = s
		y.encrypt(c)
	}
	other.do("cluster 1")
	return &jobTest{apiTest: other}, end
}

const allowUnencrypted = `{"allow_unencrypted":true}`

// startRestoreIfDue has a test cluster begin to restore a backup that tonight's will make obsolete. It reads
// no data until finish is called.
func (y *backupYear) startRestoreIfDue() (finish func(wasPruned bool)) {
	intact := y.intactBackups()
	tonight := &savedBackup{Backup: &backup.Backup{Ended: time.Now()}}
	kept := keptByRules(append(intact, tonight))
	i := slices.IndexFunc(intact, func(b *savedBackup) bool { return !kept[b] && y.day-b.day > 2 })
	if !y.isDue(faultRestore) || i < 0 {
		return func(bool) {}
	}

	resumed, resume := context.WithCancel(y.t.Context())
	reader := &stalledReader{Store: y.faulty.newUser("test"), resume: resumed.Done()}
	cluster, end := y.startTestCluster(reader)
	id := cluster.start("n1", "backups/"+intact[i].Name()+"/restore", allowUnencrypted)
	require.NoError(y.t, poll.Wait(time.Minute, 100*time.Millisecond, func() error {
		return poll.Expect(reader.isStalled.Load(), "the restore reads no data")
	}))
	intact[i].heldOn = y.day
	return func(wasPruned bool) {
		defer end()
		resume()
		cluster.await("n1", id, api.JobSucceeded)
		require.Equal(y.t, intact[i].contents, readYearBuckets(cluster.apiTest))
		if wasPruned {
			y.recordFault(faultRestore)
		}
	}
}

// restoreAll restores each backup into an empty cluster. That must fail if, and only if, it is damaged.
func (y *backupYear) restoreAll() {
	cluster, end := y.startTestCluster(y.faulty.newUser("test"))
	defer end()
	for _, b := range y.remainingBackups() {
		r := cluster.call("n1", http.MethodPost, "backups/"+b.Name()+"/restore?wait=1m", allowUnencrypted)
		if y.isDamaged(b) {
			require.Contains(y.t, r.Detail, "damaged", b.Name())
			y.events["restores of damaged backups"]++
		} else {
			require.Equal(y.t, http.StatusOK, r.Status, r.Body)
			require.Equal(y.t, b.contents, readYearBuckets(cluster.apiTest), b.Name())
			y.events["exact restores"]++
		}
		for bucket := range yearBuckets {
			cluster.ok("n1", http.MethodDelete, "buckets/"+bucket+"?drop=true", "")
		}
	}
}

// storedFiles returns the files in a directory of the location, by name.
func (y *backupYear) storedFiles(dir string) map[string]store.File {
	files, err := y.faulty.store.List(y.t.Context(), dir)
	require.NoError(y.t, err)
	byName := map[string]store.File{}
	for _, file := range files {
		byName[file.Name] = file
	}
	return byName
}

// flipBit damages a file without changing its size or its time.
func (y *backupYear) flipBit() {
	dirs := []string{"data", "backups", "data", "state", "data", "published"}
	turn := y.events[faultFlip] % len(dirs)
	dir := dirs[turn]
	files := y.storedFiles(dir)
	names := slices.Sorted(maps.Keys(files))
	if len(names) == 0 {
		return
	}
	name := names[y.random.IntN(len(names))]
	if turn == 0 { // most files are small metadata, so aim at the one that most backups share
		remaining := y.remainingBackups()
		name = dataPath(remaining[len(remaining)-1].Ranges[0].File)
	}
	if y.flippedOn[name] > 0 && dir != "state" { // only the records in state are written again
		return
	}
	content, err := y.faulty.store.Get(y.t.Context(), name)
	require.NoError(y.t, err)
	// The next higher bit could change only the case of a JSON field's name, which is no damage.
	content[y.random.IntN(len(content))] ^= 1 << y.random.IntN(5)
	require.NoError(y.t, y.faulty.store.putAt(y.t.Context(), name, content, files[name].Modified))

	y.s.logEvent("flipped a bit in %s", name)
	y.flippedOn[name] = y.day
	y.events["flips in "+dir]++
	y.recordFault(faultFlip)
}

// damageAge returns for how many days a file that a restore reads has been damaged, or 0 if none is.
func (y *backupYear) damageAge(b *savedBackup) (days int) {
	names := []string{b.manifest}
	for _, r := range b.Ranges {
		for _, file := range []*backup.File{&r.File, r.Changes, r.Removed} {
			if file != nil {
				names = append(names, dataPath(*file))
			}
		}
	}
	for _, name := range names {
		if day, isFlipped := y.flippedOn[name]; isFlipped {
			days = max(days, y.day-day) // bits flip at the end of a day
		}
	}
	return days
}

func (y *backupYear) isDamaged(b *savedBackup) bool { return y.damageAge(b) > 0 }

func (y *backupYear) hasDamagedManifest(b *savedBackup) bool { return y.flippedOn[b.manifest] > 0 }

// remainingBackups returns the backups in the model, oldest first.
func (y *backupYear) remainingBackups() []*savedBackup {
	return slices.SortedFunc(maps.Values(y.saved), func(a, b *savedBackup) int { return a.Ended.Compare(b.Ended) })
}

func (y *backupYear) intactBackups() []*savedBackup {
	return slices.DeleteFunc(y.remainingBackups(), y.isDamaged)
}

// keptByRules returns the newest two backups, and the last of each recent day and week that has any.
func keptByRules(oldestFirst []*savedBackup) map[*savedBackup]bool {
	kept := map[*savedBackup]bool{}
	days := map[int]bool{}
	weeks := map[int]bool{}
	for _, b := range slices.Backward(oldestFirst) {
		day := b.Ended.UTC().YearDay()
		_, week := b.Ended.UTC().ISOWeek()
		isDaily := !days[day] && len(days) < yearKeptDays
		isWeekly := !weeks[week] && len(weeks) < yearKeptWeeks
		if len(kept) < 2 || isDaily || isWeekly {
			kept[b] = true
		}
		days[day] = true
		weeks[week] = true
	}
	return kept
}

// checkBackups updates the model from a listing. It checks that the new backups have the cluster's data, that
// no listed one lacks a file or is wrongly called damaged, and that retention has not removed too many.
func (y *backupYear) checkBackups(listing api.Backups) {
	stored := y.storedFiles("data")
	isListed := map[*savedBackup]bool{}
	for _, listed := range listing.Backups {
		if y.saved[listed.ID] == nil {
			y.addBackup(listed.ID)
		}
		b := y.saved[listed.ID]
		isListed[b] = true
		require.False(y.t, listed.OtherCluster, listed.ID)
		for file := range b.Files() {
			require.Equal(y.t, file.Size, stored[dataPath(file)].Size, "%s of %s", file.Name, listed.ID)
			require.Less(y.t, b.Began.Sub(stored[dataPath(file)].Modified), 30*oneDay+time.Minute, "%s reuses an old file", listed.ID)
		}
		if listed.Damaged {
			require.True(y.t, y.isDamaged(b), "%s is wrongly reported as damaged", listed.ID)
		}
		if listed.Damaged && !b.isReported && y.damageAge(b) > 1 {
			y.events["damage found on a later night"]++
		}
		b.isReported = listed.Damaged
	}

	usable := slices.DeleteFunc(y.remainingBackups(), y.hasDamagedManifest)
	kept := keptByRules(usable)
	for _, b := range usable {
		if isListed[b] {
			continue
		}
		require.NotEqual(y.t, y.day, b.heldOn, "%s was pruned during a restore", b.Name())
		require.False(y.t, kept[b], "%s was pruned against the rules", b.Name())
		require.Greater(y.t, time.Since(b.Began), 2*oneDay-time.Second, "%s was pruned too early", b.Name())
		delete(y.saved, b.Name())
	}
}

// addBackup adds one of tonight's backups to the model, and reads all its keys.
func (y *backupYear) addBackup(id string) {
	catalog, err := backup.ReadCatalogFor(y.t.Context(), y.faulty.store, id, nil)
	require.NoError(y.t, err)
	i := slices.IndexFunc(catalog, func(entry backup.CatalogEntry) bool { return entry.ID() == id })
	b := &savedBackup{Backup: catalog[i].Backup, day: y.day, contents: y.current}
	b.manifest = fmt.Sprintf("backups/%s-%d.json", strings.ReplaceAll(id, ":", "-"), b.Number)
	require.WithinDuration(y.t, time.Now(), b.Ended, time.Hour, "a backup has returned")
	require.Equal(y.t, y.encrypts, b.Encrypted)
	y.saved[id] = b
	y.events["backups"]++
	if b.InheritedKeys > 0 {
		y.events["incremental backups"]++
	}
	if y.isDamaged(b) {
		return // it reuses a file whose turn to be verified has not come yet
	}

	var identities backup.Identities
	if b.Encrypted {
		identities = y.identities
	}
	reader, err := backup.NewReader(y.faulty.store, b.Backup, identities)
	require.NoError(y.t, err)
	got := bucketContents{}
	for _, keyRange := range reader.RangesOfBucket("") {
		err := reader.ForEachBatch(y.t.Context(), keyRange, func(objects []api.Object) error {
			for _, object := range objects {
				got.add(object.Bucket, object)
			}
			return nil
		})
		require.NoError(y.t, err)
	}
	require.Equal(y.t, b.contents, got, id)
}

// checkDamageReports checks that a week's damage is known, and that monitoring agrees with the listing.
func (y *backupYear) checkDamageReports(listing api.Backups) {
	newest := listing.Backups[len(listing.Backups)-1]
	require.False(y.t, newest.Damaged, "%s reuses a file that is known to be damaged", newest.ID)
	reported := 0
	for _, b := range y.saved {
		if y.hasDamagedManifest(b) {
			require.Contains(y.t, fmt.Sprint(listing.Warnings), b.Name())
			b.isReported = true
		}
		if b.isReported {
			reported++
			continue
		}
		require.Less(y.t, y.damageAge(b), 7, "the damage of %s is not reported", b.Name())
	}
	if reported == 0 {
		require.Empty(y.t, listing.Warnings)
		require.Empty(y.t, y.backupMessage())
		return
	}
	require.Contains(y.t, y.backupMessage(), fmt.Sprintf("has %d damaged backup", reported))
	require.Equal(y.t, "0", y.gauge("rondo_backups_lost"))
	require.Equal(y.t, fmt.Sprint(reported), y.gauge("rondo_backups_damaged"))
}

// checkRetention checks that there is a reason to keep each backup. Damaged ones displace no others.
func (y *backupYear) checkRetention() {
	usable := slices.DeleteFunc(y.remainingBackups(), y.hasDamagedManifest)
	require.Equal(y.t, y.day, usable[len(usable)-1].day, "tonight's backup is not listed")
	kept := keptByRules(usable)
	maps.Copy(kept, keptByRules(slices.DeleteFunc(slices.Clone(usable), func(b *savedBackup) bool { return b.isReported })))
	for _, b := range usable {
		if y.day-b.day > 2 && b.heldOn != y.day {
			require.True(y.t, kept[b], "%s was not pruned", b.Name())
		}
	}
}

// deleteOldest is what an operator does about a full location.
func (y *backupYear) deleteOldest() {
	if len(y.saved) < 2 {
		return
	}
	before := y.faulty.used.Load()
	y.delete(y.remainingBackups()[0])
	require.Less(y.t, y.faulty.used.Load(), before)
	y.events["deletions in a full location"]++
}

// deleteDamaged is what an operator does about an alert. Most backups with damaged data are left to retention.
func (y *backupYear) deleteDamaged() {
	for _, b := range y.remainingBackups() {
		switch {
		case y.hasDamagedManifest(b):
			y.delete(b)
			y.events["damaged manifests deleted"]++
		case b.isReported && y.random.IntN(8) == 0:
			y.delete(b)
		}
	}
}

func (y *backupYear) delete(b *savedBackup) {
	y.deleteBackup(b.Name())
	delete(y.saved, b.Name())
}

// checkNothingElseIsStored checks that the location has only what the backups need, and that this is not much.
func (y *backupYear) checkNothingElseIsStored() {
	unneeded := y.storedFiles("data")
	for _, b := range y.saved {
		for file := range b.Files() {
			delete(unneeded, dataPath(file))
		}
	}
	require.Empty(y.t, unneeded)
	require.Empty(y.t, y.storedFiles("holds"))
	require.Empty(y.t, y.storedFiles("probes"))
	require.LessOrEqual(y.t, len(y.storedFiles("published")), len(y.saved))
	require.LessOrEqual(y.t, len(y.storedFiles("backups")), len(y.saved)+2, "manifests, a fence, and one that a kill has left")
	require.Less(y.t, y.faulty.used.Load(), int64(yearMaxBytes))
	y.events["bytes at most"] = max(y.events["bytes at most"], int(y.faulty.used.Load()))
}

// checkDeletedValuesAreGone searches all files for values that were deleted 30 days before the oldest backup.
func (y *backupYear) checkDeletedValuesAreGone() {
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))
	require.NoError(y.t, err)
	defer decoder.Close()
	var text []byte
	for name := range y.storedFiles("data") {
		content, err := y.faulty.store.Get(y.t.Context(), name)
		require.NoError(y.t, err)
		if strings.HasSuffix(name, ".age") && y.flippedOn[name] == 0 {
			decrypted, err := age.Decrypt(bytes.NewReader(content), y.identities...)
			require.NoError(y.t, err)
			content, err = io.ReadAll(decrypted)
			require.NoError(y.t, err)
		}
		if decoded, err := decoder.DecodeAll(content, nil); err == nil { // fails for damaged files and some metadata
			text = append(text, decoded...)
		}
	}
	isStored := map[string]bool{}
	for _, marker := range yearMarker.FindAllString(string(text), -1) {
		isStored[marker] = true
	}
	for _, b := range y.intactBackups() {
		for _, marker := range yearMarker.FindAllString(fmt.Sprint(b.contents), -1) {
			require.True(y.t, isStored[marker], "the search misses %s", marker)
		}
	}

	oldest := y.remainingBackups()[0]
	for marker, day := range y.deletedOn {
		if oldest.day-day > 30 {
			require.False(y.t, isStored[marker], "%s was deleted on day %d", marker, day)
			delete(y.deletedOn, marker)
			y.events["deleted values that are gone"]++
		}
	}
}
