package node

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const sessionSettings = `{"ttl":"30m","resolve":"lww","index":["user"]}`

func (a *apiTest) settingsOf(bucket string) (settings api.Bucket) {
	require.NoError(a.t, json.Unmarshal([]byte(a.ok("n1", http.MethodGet, "buckets/"+bucket, "").Body), &settings))
	return settings
}

func TestCopyBringsSettings(t *testing.T) {
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		for source, settings := range map[string]string{"sessions": sessionSettings, "locks": `{"consistency":"linearizable","group":"/"}`} {
			a.createBucket(source, settings)
			a.ok("n1", http.MethodPut, "kv/"+source+"/k", "1")
			a.createBucket(source+"5", `{"n":5}`)
			a.rondo(shell.ExitOK, "copied 1 key", "copy", source, source+"5")
			want := a.settingsOf(source)
			want.N = 5
			assert.Equal(t, want, a.settingsOf(source+"5"))
		}

		a.createBucket("longer", `{"ttl":"2h"}`)
		a.rondo(shell.ExitOK, "ttl=2h instead of 30m", "copy", "sessions", "longer")

		a.ok("n1", http.MethodPut, "kv/in-use/other", "1")
		a.createBucket("permanent", `{"ttl":"0s"}`)
		for _, target := range []string{"in-use", "permanent"} {
			a.rondo(shell.ExitFailure, "ttl=0s instead of 30m", "copy", "sessions", target)
			a.rondo(shell.ExitOK, "copied 1 key", "copy", "sessions", target, "--keep-settings")
			assert.Equal(t, api.DefaultBucket, a.settingsOf(target))
		}
	})
}

func TestRestoreBringsSettings(t *testing.T) {
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		for _, bucket := range []string{"written", "configured", "changed"} {
			a.createBucket(bucket, sessionSettings)
			a.ok("n1", http.MethodPut, "kv/"+bucket+"/k", "1")
		}
		saved := a.settingsOf("written")
		place := a.backUp()

		a.ok("n1", http.MethodDelete, "buckets/written?drop=true", "")
		a.ok("n1", http.MethodDelete, "buckets/configured?drop=true", "")
		a.createBucket("configured", `{"index":["user"]}`)
		a.ok("n1", http.MethodPatch, "buckets/changed", `{"ttl":null}`)
		for _, bucket := range []string{"written", "configured", "unrelated"} {
			a.ok("n1", http.MethodPut, "kv/"+bucket+"/new", "1")
		}

		a.rondo(shell.ExitOK, "would restore 2 keys", "restore", place, "--dry-run")
		assert.Equal(t, api.DefaultBucket, a.settingsOf("written"))
		a.rondo(shell.ExitOK, "bucket changed keeps its settings: it has ttl=0s instead of 30m", "restore", place)
		assert.Equal(t, saved, a.settingsOf("written"))
		assert.Equal(t, saved, a.settingsOf("configured"))

		a.rondo(shell.ExitFailure, "ttl=0s instead of 30m", "restore", place, "--bucket", "written", "--as", "unrelated")
		assert.Equal(t, api.DefaultBucket, a.settingsOf("unrelated"))
	})
}
