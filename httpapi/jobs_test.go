package httpapi

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/jobs"
	"github.com/rondodb/rondo/httpapi/ops"
)

func (f *replica) Jobs() ops.Jobs { return fakeJobs{interval: f.backupInterval} }

func (f *replica) Lineage() ops.Lineage { return fakeLineage{} }

type fakeLineage struct{}

func (fakeLineage) Current() (*api.Lineage, error) { return &api.Lineage{Cluster: "c"}, nil }

func (l fakeLineage) Advance(context.Context) (*api.Lineage, error) { return l.Current() }

func (f *replica) UsesTransactions() bool { return false }

func (f *replica) TxnLogs() ops.TxnLogs { return fakeTxnLogs{} }

type fakeTxnLogs struct{}

func (fakeTxnLogs) BeginHold(context.Context) (string, error) { return "log", nil }

func (fakeTxnLogs) RenewHold(context.Context, string) error { return nil }

func (fakeTxnLogs) EndHold(context.Context, string) error { return nil }

// fakeJobs has the jobs "running" and "failed"; all others have succeeded. Package node tests the real ones.
type fakeJobs struct{ interval time.Duration }

func fakeJob(state api.JobState) api.Job {
	return api.Job{
		ID: string(state), Kind: api.JobRestore, State: state, Node: "n1", Attempt: 1,
		RestoreRequest: api.RestoreRequest{Bucket: "b", Prefix: "alice@"},
		Failures:       []string{"key alice@example.com is too large"},
	}
}

func (fakeJobs) Status() jobs.Status { return jobs.Status{} }

func (j fakeJobs) Interval() time.Duration { return j.interval }

func (fakeJobs) StartDeletion(context.Context, jobs.Caller, string, bool) (api.Job, error) {
	return fakeJob(api.JobRunning), nil
}

func (fakeJobs) KeepBackup(context.Context, string, time.Time, bool) error { return nil }

func (fakeJobs) Backups(context.Context) (api.Backups, error) {
	return api.Backups{Location: "/backups", Backups: []api.Backup{}}, nil
}

func (fakeJobs) StartBackup(context.Context, jobs.Caller, api.BackupRequest) (api.Job, error) {
	return fakeJob(api.JobRunning), nil
}

func (fakeJobs) StartRestore(context.Context, jobs.Caller, string, api.RestoreRequest) (api.Job, error) {
	return fakeJob(api.JobRunning), nil
}

func (fakeJobs) StartUndo(context.Context, jobs.Caller, string, api.UndoRequest) (api.Job, error) {
	return fakeJob(api.JobRunning), nil
}

func (fakeJobs) Jobs(context.Context) ([]api.Job, error) {
	return []api.Job{fakeJob(api.JobFailed)}, nil
}

func (fakeJobs) Await(_ context.Context, id string, _ time.Duration) (api.Job, error) {
	if state := api.JobState(id); state == api.JobRunning || state == api.JobFailed {
		return fakeJob(state), nil
	}
	return fakeJob(api.JobSucceeded), nil
}

func (fakeJobs) Cancel(context.Context, string) (api.Job, error) {
	return fakeJob(api.JobCancelling), nil
}

func TestJobRequests(t *testing.T) {
	node, _ := serve(t, newReplica(t), func(*Config) {})
	c := newClient(t, []string{node}, 0)
	start := func(target, body string, header ...string) Request {
		return Request{Method: http.MethodPost, Target: target, Body: []byte(body), Header: header}
	}

	c.want(202, start("/v1/backups", "", "Idempotency-Key", "nightly"))
	c.want(200, get("/v1/jobs/failed"))
	c.want(409, get("/v1/jobs/failed?wait=1s"))
	c.want(409, get("/v1/jobs/running?wait=1s"))
	c.want(409, start("/v1/backups?wait=1s", ""))
	c.want(200, get("/v1/jobs/succeeded?wait=1s"))

	c.refused(get("/v1/jobs/running?wait=true"), "use a duration")
	c.refused(start("/v1/backups", `{"to":"/etc"}`), "--backup-to")
	c.refused(start("/v1/backups", "", "If-Match", `"1"`), "If-Match")
	c.refused(start("/v1/backups/latest/restore", `{"bucket":""}`), "bucket")
	c.refused(start("/v1/backups/latest/restore", `{"bucket":null}`), "bucket")
	c.refused(start("/v1/backups/latest/restore", "null"), "object")
	c.refused(start("/v1/backups/latest/restore", "", "Content-Type", "application/x-www-form-urlencoded"), "send {}")
	c.refused(start("/v1/backups/latest/restore", `{"bucket":"b","as":"a/b"}`), "bucket")
}

const someBackupPath = "/v1/backups/2026-12-24T02:00:00Z"

func TestKeepAndDeleteBackupRequests(t *testing.T) {
	node, _ := serve(t, newReplica(t), func(*Config) {})
	c := newClient(t, []string{node}, 0)
	keep := func(body string) Request {
		return Request{Method: http.MethodPatch, Target: someBackupPath, Body: []byte(body)}
	}
	remove := func(query, body string) Request {
		return Request{Method: http.MethodDelete, Target: someBackupPath + query, Body: []byte(body)}
	}

	for body, want := range map[string]string{
		`{"keep_until":"2999-12-31"}`:                `{"id":"2026-12-24T02:00:00Z","keep_until":"2999-12-31T23:59:59Z"}`,
		`{"keep_until":"2999-12-31T14:00:00+01:00"}`: `{"id":"2026-12-24T02:00:00Z","keep_until":"2999-12-31T13:00:00Z"}`,
		`{"keep_until":null}`:                        `{"id":"2026-12-24T02:00:00Z"}`,
	} {
		assert.JSONEq(t, want, string(c.want(200, keep(body)).Body), body)
	}
	// No mistake may be taken for a release.
	for _, body := range []string{"", "{}", "null", `{"keep_until":""}`, `{"keep_until":0}`, `{"keep_until":"soon"}`, `{"until":null}`} {
		c.refused(keep(body), "keep_until")
	}
	c.refused(keep(`{"keep_until":"2020-01-01"}`), "in the past")
	c.refused(Request{Method: http.MethodPost, Target: "/v1/backups", Body: []byte(`{"keep_until":"2020-01-01"}`)}, "in the past")
	c.refused(Request{Method: http.MethodPost, Target: "/v1/backups", Body: []byte(`{"keep_until":""}`)}, "keep_until")

	c.want(202, remove("?force=true", ""))
	c.want(409, remove("?wait=1s", ""))
	c.refused(remove("?force=maybe", ""), "force")
	c.refused(remove("", `{"force":true}`), "body")
}

func TestBackupPermissionsWithASchedule(t *testing.T) {
	f := newReplica(t)
	f.backupInterval = time.Hour
	passwords := map[string]string{
		"observer": f.addUser(t, "observer", time.Time{}, "observe"),
		"reader":   f.addUser(t, "reader", time.Time{}, "read *"),
		"boss":     f.addUser(t, "boss", time.Time{}, "admin"),
	}
	_, server := serve(t, f, func(*Config) {})
	const report = `{"ended":"2025-12-24T02:00:00Z"}`
	for _, test := range []struct {
		user, method, path, body string
		want                     int
	}{
		{"reader", http.MethodPut, "/v1/cluster/backup", report, 403},
		{"reader", http.MethodPut, "/v1/cluster/backup", "{}", 200},
		{"boss", http.MethodPut, "/v1/cluster/backup", report, 200},
		{"observer", http.MethodGet, "/v1/cluster/lineage", "", 200},
		{"observer", http.MethodPost, "/v1/cluster/lineage", "", 403},
		{"reader", http.MethodPost, "/v1/cluster/lineage", "", 200},
		{"reader", http.MethodPatch, someBackupPath, `{"keep_until":null}`, 403},
		{"reader", http.MethodDelete, someBackupPath, "", 403},
	} {
		r := httptest.NewRequest(test.method, "http://127.0.0.1"+test.path, strings.NewReader(test.body))
		r.SetBasicAuth(test.user, passwords[test.user])
		w := httptest.NewRecorder()
		server.ServeHTTP(w, r)
		assert.Equal(t, test.want, w.Code, "%+v: %s", test, w.Body)
	}
}

func TestOnlyAdminsSeeKeyNamesInJobs(t *testing.T) {
	f := newReplica(t)
	observer := f.addUser(t, "observer", time.Time{}, "observe")
	boss := f.addUser(t, "boss", time.Time{}, "admin")
	_, server := serve(t, f, func(*Config) {})
	for _, path := range []string{"/v1/jobs", "/v1/jobs/failed", "/v1/jobs/failed?wait=1s"} {
		read := func(user, password string) string {
			r := httptest.NewRequest(http.MethodGet, "http://127.0.0.1"+path, nil)
			r.SetBasicAuth(user, password)
			w := httptest.NewRecorder()
			server.ServeHTTP(w, r)
			return w.Body.String()
		}
		assert.Contains(t, read("boss", boss), "alice", path)
		assert.Contains(t, read("observer", observer), `"state":"failed"`, path)
		assert.NotContains(t, read("observer", observer), "alice", path)
	}
}

func TestJobsAreAudited(t *testing.T) {
	log := &lockedBuffer{}
	inBubble(t, newReplica(t), func(c *Config) {
		c.Audit = AuditChanges
		c.Logger = slog.New(slog.NewTextHandler(log, nil))
	}, func(_ *testing.T, p *pipes, _ *Server) {
		p.status(rawRequest("", "POST /v1/backups", ""))
		p.status(rawRequest("", "POST /v1/backups/latest/restore", `{"overwrite":true}`))
		p.status(rawRequest("", "POST /v1/backups/latest/restore", `{"bucket":"b","prefix":"alice"}`))
		p.status(rawRequest("", "POST /v1/undo/carts", `{"since":"20m","keys":["alice"]}`))
		p.status(rawRequest("", "PATCH "+someBackupPath+"?force=true", `{"keep_until":"2999-12-31"}`))
		p.status(rawRequest("", "DELETE "+someBackupPath, ""))
		p.status(rawRequest("", "DELETE "+someBackupPath+"?force=true", ""))
		p.status(rawRequest("", "DELETE /v1/jobs/running", ""))
		p.status(rawRequest("", "POST /v1/cluster/txn-logs", ""))
	})
	assert.Regexp(t, `prefix.*\(hidden\)`, log.String())
	assert.Regexp(t, `action="POST /v1/undo".*carts.*20m`, log.String())
	assert.NotContains(t, log.String(), "alice")
	assert.Contains(t, log.String(), `action="POST /v1/backups"`)
	assert.Regexp(t, `action="POST /v1/backups/restore".*latest.*overwrite`, log.String())
	assert.Regexp(t, `action="PATCH /v1/backups\?force=true".*2026-12-24T02:00:00Z.*2999-12-31`, log.String())
	assert.Regexp(t, `action="DELETE /v1/backups".*2026-12-24T02:00:00Z`, log.String())
	assert.Contains(t, log.String(), `action="DELETE /v1/backups?force=true"`)
	assert.Regexp(t, `action="DELETE /v1/jobs".*running`, log.String())
	assert.Contains(t, log.String(), `action="POST /v1/cluster/txn-logs"`)
}
