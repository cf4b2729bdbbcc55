package node

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/jobs"
	"github.com/rondodb/rondo/internal/test/race"
)

// withLocation is withJobs for a single node, which can afford to wait for inspections.
func withLocation(t *testing.T, configure func(*jobs.Config), test func(t *testing.T, j *jobTest)) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		test(t, newJobTest(a, newSimLocation(), "cluster 1", configure))
	})
}

func keeping(t *testing.T, rules string) func(*jobs.Config) {
	var keep backup.Retention
	require.NoError(t, keep.Set(rules))
	return func(c *jobs.Config) { c.Keep = keep }
}

func encrypting(t *testing.T) func(*jobs.Config) {
	publicKey, identityFile := newBackupKey(t)
	recipients, err := backup.ParseRecipients([]string{publicKey})
	require.NoError(t, err)
	return func(c *jobs.Config) {
		c.Recipients = recipients
		c.IdentityFile = identityFile
	}
}

// filesIn returns the files whose names start with a prefix.
func (l *simLocation) filesIn(prefix string) map[string][]byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	files := maps.Clone(l.files)
	maps.DeleteFunc(files, func(name string, _ []byte) bool { return !strings.HasPrefix(name, prefix) })
	return files
}

func (l *simLocation) dataFiles() []string { return slices.Sorted(maps.Keys(l.filesIn("data/"))) }

// fillUp leaves no free space.
func (l *simLocation) fillUp() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.capacity = totalSize(l.files)
}

// otherSimulation returns a simulation without nodes, with the same time but a network of its own. It ends
// with the test, unless end is called earlier.
func (a *apiTest) otherSimulation() (other *apiTest, end func()) {
	s := newSimulation(simDir(a.t), a.s.random.Uint64())
	transport := &http.Transport{DialContext: s.dialFromClients}
	position := len(a.s.onClose)
	end = func() {
		a.s.onClose[position] = func() {}
		transport.CloseIdleConnections()
		assert.NoError(a.t, s.close())
		keepIfFailed(a.t, s.files())
	}
	a.s.onClose = append(a.s.onClose, end)
	return &apiTest{t: a.t, s: s, http: &http.Client{Transport: transport, Timeout: a.http.Timeout}}, end
}

// copyMethod copies a node's identity file.
type copyMethod func(from, to string) error

// copyBlocks keeps the inode, like a snapshot of a volume, so the node cannot tell that it was copied.
func copyBlocks(from, to string) error { return os.Link(from, to) }

func copyFiles(from, to string) error {
	content, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, content, 0o600)
}

// clone returns a stopped cluster with the same settings and copies of all disks; see otherSimulation.
func (j *jobTest) clone(method copyMethod) (clone *jobTest, end func()) {
	other, end := j.otherSimulation()
	other.s.founders = j.s.founders
	other.s.partitions = j.s.partitions
	other.s.configureJobs = j.s.configureJobs
	for _, original := range j.s.hosts {
		h := other.s.add()
		h.id = original.id
		h.disk = original.disk.Clone()
		h.dir = simDir(j.t)
		require.NoError(j.t, method(filepath.Join(original.dir, identityFile), filepath.Join(h.dir, identityFile)))
	}
	other.s.applyLinkFaults()
	return &jobTest{apiTest: other, location: j.location}, end
}

// startAll starts the nodes that are down, and waits until all are ready.
func (j *jobTest) startAll() {
	j.t.Helper()
	j.http.CloseIdleConnections() // they lead to stopped nodes, and the client would not resend a POST
	for _, h := range j.s.hosts {
		j.do("start " + h.name)
	}
	require.NoError(j.t, j.s.awaitReady(2*time.Minute))
}

// reconfigure restarts all nodes with further settings.
func (j *jobTest) reconfigure(configure func(*jobs.Config)) {
	earlier := j.s.configureJobs
	j.s.configureJobs = func(c *jobs.Config) {
		earlier(c)
		configure(c)
	}
	j.do("drain all")
	j.startAll()
}

// makeBackup returns the ID of a new backup.
func (j *jobTest) makeBackup() string {
	j.t.Helper()
	return j.run("backups", "", api.JobSucceeded).Backup
}

func (j *jobTest) backupIDs() (ids []string) {
	j.t.Helper()
	for _, b := range j.backups() {
		ids = append(ids, b.ID)
	}
	return ids
}

func (j *jobTest) deleteBackup(id string) api.Job {
	j.t.Helper()
	return decodeResponse[api.Job](j.t, j.ok("n1", http.MethodDelete, "backups/"+id+"?wait=1m", ""))
}

// restored replaces all buckets with those of a backup, and returns their contents.
func (j *jobTest) restored(id string) map[string]string {
	j.t.Helper()
	j.dropBuckets()
	j.run("backups/"+id+"/restore", "", api.JobSucceeded)
	return j.contents()
}

// gauge returns the value of a metric without labels, or "".
func (j *jobTest) gauge(name string) string {
	_, rest, _ := strings.Cut(j.callPath(j.observer(), http.MethodGet, "/metrics", "").Body, "\n"+name+" ")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}

// awaitInspection waits until a node has inspected the location, and renewed its ownership.
func awaitInspection() { time.Sleep(10*time.Minute + 10*time.Second) }

// wantLockedOut checks that the cluster can neither back up, nor delete or keep a backup.
func (j *jobTest) wantLockedOut() {
	j.t.Helper()
	before := j.location.filesIn("")
	oldest := "backups/" + j.backups()[0].ID
	assert.Contains(j.t, j.run("backups", "", api.JobFailed).Error, notOwner)
	assert.Contains(j.t, j.backupMessage(), forcedBackup)
	assert.Contains(j.t, j.call("n1", http.MethodDelete, oldest+"?wait=1m", "").Detail, notOwner)
	assert.Contains(j.t, j.call("n1", http.MethodPatch, oldest, `{"keep_until":"2100-01-01"}`).Detail, notOwner)
	assert.Equal(j.t, before, j.location.filesIn(""))
}

func TestLocationIsFreedWhenFull(t *testing.T) {
	for name, free := range map[string]func(j *jobTest){
		"by deletion": func(j *jobTest) {
			for _, id := range j.backupIDs()[:3] {
				assert.Positive(j.t, j.deleteBackup(id).Progress.FreedBytes)
			}
		},
		"by shorter retention": func(j *jobTest) {
			j.location.age(48 * time.Hour)
			j.reconfigure(keeping(j.t, "1d"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withLocation(t, encrypting(t), func(t *testing.T, j *jobTest) {
				for i := range 5 {
					j.dropBuckets() // so that the backups share no files
					j.fill(fmt.Sprint("k", i))
					j.makeBackup()
				}
				j.location.fillUp()
				j.fill("last")
				want := j.contents()
				assert.Contains(t, j.run("backups", "", api.JobFailed).Error, "DELETE /v1/backups/")

				free(j)
				assert.Equal(t, want, j.restored(j.makeBackup()))
				assert.Empty(t, j.backupMessage())
			})
		})
	}
}

// Encrypted files are never the same twice, and there are no retention rules that would remove them.
func TestLocationKeepsNoFilesOfFailedBackups(t *testing.T) {
	race.SkipSlow(t)
	withJobs(t, encrypting(t), func(t *testing.T, j *jobTest) {
		j.createBucket("z", `{"n":2}`)
		j.ok("n1", http.MethodPut, "kv/z/k", "1")
		j.fill("k")
		j.ok("n1", http.MethodPut, "kv/a/large", strings.Repeat("x", 4<<20)) // ends a range
		startUploading := func() string {
			id := j.start("n1", "backups", "")
			for i := 0; len(j.location.dataFiles()) < 2; i++ { // the range and its index
				require.Less(t, i, 300, "the backup uploads nothing")
				time.Sleep(100 * time.Millisecond)
			}
			return id
		}

		id := startUploading()
		j.do("crash n3")
		assert.Contains(t, j.await("n2", id, api.JobFailed).Error, "bucket z")
		require.Empty(t, j.location.dataFiles(), "after a failure")
		j.do("start n3", "wait 10s")

		id = startUploading()
		j.ok("n1", http.MethodDelete, "jobs/"+id, "")
		j.await("n2", id, api.JobCancelled)
		require.Empty(t, j.location.dataFiles(), "after a cancellation")

		// A crashed node of the simulation can still reach the location, and would clean up.
		id = startUploading()
		j.hang("remove data")
		j.do("crash n1", "wait 10s")
		require.NotEmpty(t, j.location.dataFiles())
		j.do("start n1")
		j.await("n2", id, api.JobSucceeded)
		assert.EqualValues(t, j.backups()[0].StoredBytes, totalSize(j.location.filesIn("data/")), "after a kill")
		assert.Empty(t, j.location.filesIn("holds/"))
	})
}

func TestLocationSparesRecentAndKeptBackups(t *testing.T) {
	withLocation(t, keeping(t, "7d,12w"), func(t *testing.T, j *jobTest) {
		j.fill("k")
		want := j.contents()
		keptAtOnce := j.run("backups", `{"keep_until":"2000-01-05"}`, api.JobSucceeded).Backup
		keptLater := j.makeBackup()
		ordinary := j.makeBackup()
		j.dropBuckets()
		j.makeBackup()
		j.location.age(47 * time.Hour)
		j.makeBackup()
		assert.Len(t, j.backups(), 5)

		j.ok("n1", http.MethodPatch, "backups/"+keptLater, `{"keep_until":"2001-01-01T12:00:00Z"}`)
		j.location.age(time.Hour)
		j.makeBackup()
		assert.NotContains(t, j.backupIDs(), ordinary)
		assert.Equal(t, "2000-01-05T23:59:59Z", j.backups()[0].KeepUntil.Format(time.RFC3339))
		assert.Equal(t, "2001-01-01T12:00:00Z", j.backups()[1].KeepUntil.Format(time.RFC3339))
		assert.Equal(t, want, j.restored(keptAtOnce))

		j.do("drain n1", "wait 120h")
		j.startAll()
		j.makeBackup()
		j.makeBackup()
		assert.NotContains(t, j.backupIDs(), keptAtOnce, "its date has passed")

		path := "backups/" + keptLater
		refusal := j.call("n1", http.MethodDelete, path+"?wait=1m", "")
		assert.Contains(t, refusal.Detail, "kept until 2001-01-01T12:00:00Z")
		assert.Equal(t, "409 conflict not_applied", refusal.summary())
		assert.Equal(t, "invalid_argument", j.call("n1", http.MethodPatch, path, `{"keep_until":"1999-01-01"}`).Code)
		j.ok("n1", http.MethodPatch, path, `{"keep_until":null}`)
		j.deleteBackup(keptLater)
		assert.Equal(t, "backup_not_found", j.call("n1", http.MethodDelete, path, "").Code)
		assert.Equal(t, "backup_not_found", j.call("n1", http.MethodPatch, path, `{"keep_until":"2001-01-01"}`).Code)
	})
}

func TestLocationReportsAndReplacesDamagedFile(t *testing.T) {
	withLocation(t, nil, func(t *testing.T, j *jobTest) {
		j.fill("k")
		want := j.contents()
		first := j.makeBackup()
		second := j.makeBackup()
		catalog, err := backup.ReadCatalog(t.Context(), j.location)
		require.NoError(t, err)
		name := dataPath(catalog[0].Backup.Ranges[0].File)
		intact := j.location.filesIn(name)[name]
		damaged := bytes.Clone(intact)
		damaged[len(damaged)/2] ^= 1
		require.NoError(t, j.location.Put(t.Context(), name, damaged))

		job := j.run("backups", "", api.JobSucceeded)
		assert.Contains(t, fmt.Sprint(job.Warnings), name)
		assert.Contains(t, j.backupMessage(), "2 damaged backups, most recently "+second)
		assert.Equal(t, "2", j.gauge("rondo_backups_damaged"))
		for _, b := range j.backups() {
			assert.Equal(t, b.ID != job.Backup, b.Damaged, b.ID)
		}
		assert.Equal(t, want, j.restored(api.LatestBackup))

		j.deleteBackup(first)
		assert.Equal(t, "1", j.gauge("rondo_backups_damaged"))
		require.NoError(t, j.location.Put(t.Context(), name, intact))
		j.makeBackup()
		assert.Empty(t, j.backupMessage())
		assert.Equal(t, want, j.restored(second))
	})
}

// dataPath returns the name that a data file has in a location.
func dataPath(file backup.File) string {
	if file.Encrypted {
		return "data/" + file.Name + ".zst.age"
	}
	return "data/" + file.Name + ".zst"
}

func TestLocationRefusesClone(t *testing.T) {
	for name, c := range map[string]struct {
		method    copyMethod
		meanwhile func(production *jobTest)
	}{
		"of files, at once":              {copyFiles, func(*jobTest) {}},
		"of files, after a backup":       {copyFiles, func(j *jobTest) { j.makeBackup() }},
		"of blocks, after a backup":      {copyBlocks, func(j *jobTest) { j.makeBackup() }},
		"of blocks, after an inspection": {copyBlocks, func(*jobTest) { awaitInspection() }},
	} {
		t.Run(name, func(t *testing.T) {
			withLocation(t, keeping(t, "1d"), func(t *testing.T, production *jobTest) {
				production.fill("old")
				for range 3 {
					production.makeBackup()
				}
				clone, _ := production.clone(c.method)
				clone.do("start n1", "wait 45s") // a copy does not vote at first
				clone.fill("test")
				production.fill("real")
				want := production.contents()
				c.meanwhile(production)

				production.location.age(48 * time.Hour)
				clone.wantLockedOut()
				newest := production.makeBackup()

				clone.run("backups", forcedBackup, api.JobSucceeded)
				for range 2 {
					clone.location.age(48 * time.Hour)
					clone.makeBackup()
				}
				assert.Contains(t, production.backupIDs(), newest)
				production.wantLockedOut()
				assert.Equal(t, want, production.restored(api.LatestBackup))
			})
		})
	}
}

// writeBackupWithoutMark adds an empty backup of the cluster, as an earlier version of Rondo would.
func (j *jobTest) writeBackupWithoutMark() {
	ctx := j.t.Context()
	unmarked := &api.Lineage{Cluster: j.s.hosts[0].running().Layout().ClusterIDHash()}
	options := backup.LocationOptions{Lineage: func(context.Context) (*api.Lineage, error) { return unmarked, nil }}
	l, err := backup.OpenLocation(ctx, j.location, options)
	require.NoError(j.t, err)
	require.NoError(j.t, l.Claim(ctx))
	w, err := l.NewWriter(ctx, backup.Recipients{})
	require.NoError(j.t, err)
	_, err = w.Close(ctx)
	require.NoError(j.t, err)
	require.NoError(j.t, l.Close(ctx))
	j.lose("state/")
	j.lose("published/")
}

// The clone rehearses an upgrade, so its original has not marked the location yet.
func TestUnmarkedLocationRefusesClone(t *testing.T) {
	withLocation(t, nil, func(t *testing.T, production *jobTest) {
		production.writeBackupWithoutMark()
		clone, _ := production.clone(copyFiles)
		clone.do("start n1", "wait 45s") // a copy does not vote at first
		clone.wantLockedOut()
		production.makeBackup()

		clone.run("backups", forcedBackup, api.JobSucceeded)
		clone.makeBackup()
	})
}

func TestLocationSurvivesRestoreDrill(t *testing.T) {
	withLocation(t, nil, func(t *testing.T, production *jobTest) {
		production.fill("real")
		want := production.contents()
		production.makeBackup()

		other, _ := production.otherSimulation()
		drill := newJobTest(other, production.location, "cluster 1", nil)
		restore := drill.run(restoreLatest, "", api.JobSucceeded)
		assert.Contains(t, fmt.Sprint(restore.Warnings), "from another cluster")
		assert.Equal(t, want, drill.contents())
		drill.fill("test")
		drill.wantLockedOut()
		production.makeBackup()

		drill.run("backups", forcedBackup, api.JobSucceeded)
		production.wantLockedOut()
		assert.NotContains(t, production.backupMessage(), "latest")
		assert.Equal(t, want, production.restored(api.LatestBackup))
		production.run("backups", forcedBackup, api.JobSucceeded)
		assert.Empty(t, production.backupMessage())
		drill.wantLockedOut()
	})
}

func TestLocationWithPlantedUnencryptedBackup(t *testing.T) {
	withLocation(t, encrypting(t), func(t *testing.T, j *jobTest) {
		other, _ := j.otherSimulation()
		attacker := newJobTest(other, j.location, "cluster 1", nil)
		attacker.fill("planted")
		planted := attacker.makeBackup()

		for _, id := range []string{api.LatestBackup, planted} {
			r := j.call("n1", http.MethodPost, "backups/"+id+"/restore", "")
			assert.Equal(t, "conflict", r.Code)
			assert.Contains(t, r.Detail, "allow_unencrypted")
		}
		assert.Empty(t, j.contents())
		j.run(restoreLatest, `{"allow_unencrypted":true}`, api.JobSucceeded)
		assert.Equal(t, attacker.contents(), j.contents())
	})
}

// The former primary has all votes, so it keeps running jobs while it is cut off.
func TestLocationPassesToNewPrimary(t *testing.T) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		j := newJobTest(a, newSimLocation(), "regions eu=1 us=1", nil)
		backUpOn := func(node string, want api.JobState) api.Job {
			return j.await(node, j.start(node, "backups", ""), want)
		}
		j.change("region set us replica")
		j.fill("k")
		shared := j.makeBackup()
		j.do("cut-region eu", "wait 30s")
		j.ok("n1", http.MethodPut, "kv/a/stranded", "1")
		backUpOn("n1", api.JobSucceeded)

		j.do("failover us", "wait 1m")
		before := j.location.filesIn("")
		assert.Contains(t, backUpOn("n1", api.JobFailed).Error, "forced failover")
		assert.Equal(t, before, j.location.filesIn(""))

		restore := j.await("n2", j.start("n2", restoreLatest, ""), api.JobSucceeded)
		assert.Equal(t, shared, restore.Backup)
		assert.EqualValues(t, len(jobBuckets), backUpOn("n2", api.JobSucceeded).Progress.Keys)
		assert.Empty(t, j.backupMessage())
	})
}

// lose removes the files whose names start with a prefix.
func (j *jobTest) lose(prefix string) {
	for name := range j.location.filesIn(prefix) {
		require.NoError(j.t, j.location.Remove(j.t.Context(), name))
	}
}

func (j *jobTest) putBack(files map[string][]byte) {
	for name, content := range files {
		require.NoError(j.t, j.location.Put(j.t.Context(), name, content))
	}
}

func TestLocationIsNotPrunedUntilLostBackupsReturn(t *testing.T) {
	for name, c := range map[string]struct{ lostPrefix, wantDeletion string }{
		"manifests":  {"backups/", `"succeeded"`},
		"everything": {"", "force"},
	} {
		t.Run(name, func(t *testing.T) {
			withLocation(t, keeping(t, "7d"), func(t *testing.T, j *jobTest) {
				j.fill("k")
				want := j.contents()
				id := j.makeBackup()
				data := j.location.filesIn("data/")
				manifests := j.location.filesIn("backups/")
				j.lose(c.lostPrefix)
				j.makeBackup()
				j.putBack(data)

				j.fill("later")
				for range 2 {
					j.location.age(48 * time.Hour)
					j.makeBackup()
				}
				assert.Contains(t, j.backupMessage(), "has lost the backup "+id)
				assert.Equal(t, "1", j.gauge("rondo_backups_lost"))
				assert.Contains(t, j.call("n1", http.MethodDelete, "backups/"+j.backupIDs()[0]+"?wait=1m", "").Body, c.wantDeletion)

				j.putBack(manifests)
				j.makeBackup()
				assert.Empty(t, j.backupMessage())
				assert.Equal(t, want, j.restored(id))
			})
		})
	}
}

func TestLocationReportsLossButNotDeletion(t *testing.T) {
	withLocation(t, nil, func(t *testing.T, j *jobTest) {
		j.fill("k")
		j.deleteBackup(j.makeBackup())
		assert.Empty(t, j.location.dataFiles())
		assert.Contains(t, j.backupMessage(), "All backups have been deleted")
		id := j.makeBackup()
		assert.Equal(t, "0", j.gauge("rondo_backups_lost"))

		j.lose("")
		awaitInspection()
		assert.Contains(t, j.backupMessage(), "has lost the backup "+id)
		j.makeBackup()
		assert.Equal(t, "1", j.gauge("rondo_backups_lost"), "a new backup must not hide the loss")
		j.ok("n1", http.MethodDelete, "backups/"+j.backupIDs()[0]+"?wait=1m&force=true", "")

		j.run("backups", forcedBackup, api.JobSucceeded)
		assert.Empty(t, j.backupMessage())
		assert.Equal(t, "0", j.gauge("rondo_backups_lost"))
	})
}

func TestLocationReportsRollbackDuringJob(t *testing.T) {
	withLocation(t, nil, func(t *testing.T, j *jobTest) {
		j.fill("k")
		j.makeBackup()
		snapshot := j.location.filesIn("")
		lost := j.makeBackup()
		j.lose("")
		j.putBack(snapshot)

		time.Sleep(5 * time.Minute)
		release := j.hang("get data")
		restore := j.start("n1", restoreLatest, "")
		time.Sleep(6 * time.Minute) // includes the first inspection
		release()
		j.await("n1", restore, api.JobSucceeded)
		j.makeBackup()
		assert.Contains(t, j.backupMessage(), "has lost the backup "+lost)
	})
}

func TestLocationKeepsItsOrderWhenLostBackupsReturn(t *testing.T) {
	withLocation(t, nil, func(t *testing.T, j *jobTest) {
		j.fill("k")
		first := j.makeBackup()
		second := j.makeBackup()
		files := j.location.filesIn("")
		j.lose("")
		j.fill("later")
		want := j.contents()
		third := j.makeBackup()

		j.putBack(files)
		assert.Equal(t, []string{first, second, third}, j.backupIDs())
		assert.Equal(t, want, j.restored(api.LatestBackup))
	})
}

func TestRestoreFromAnEmptyLocationGivesAdvice(t *testing.T) {
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		refusal := j.call("n1", http.MethodPost, "backups/latest/restore", "{}")
		assert.Contains(t, refusal.Detail, "there is no backup; check that this is the location")
	})
}
