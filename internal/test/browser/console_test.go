package browser

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/secret"
)

// attack opens a dialog if it is ever treated as markup. Every tab fails its test if one opens.
const attack = `<img src=x onerror=alert(1)>"'><script>alert(2)</script>`

// console is a browser tab on a secured cluster, and an admin's access to that cluster.
type console struct {
	*tab
	node          string // the URL of the node that serves the tab
	adminPassword string
	opsPassword   string // of the admin "ops", who is logged in unless a test changes that
}

// The pages for data, buckets, users, backups and consistency. The subtests share a cluster and a
// browser, and each has buckets and users of its own.
func TestConsole(t *testing.T) {
	secretFile := filepath.Join(t.TempDir(), "secret")
	nodes := cluster(t, 3, func(all []*proc.Process) {
		require.NoError(t, proc.Secure(all, secretFile))
	})
	clusterSecret, err := secret.Open(secretFile, nil)
	require.NoError(t, err)

	// Any 403 fails the test: the console must not offer what a user may not do.
	node := strings.Replace(nodes[0].URL(), "https:", "http:", 1) // allowed on loopback
	expected := []string{"status of 400", "status of 401", "status of 404", "status of 409", "status of 412"}
	c := &console{tab: open(t, node, expected...), node: node, adminPassword: clusterSecret.AdminPassword()}
	c.opsPassword = c.addUser("ops", "admin")
	c.checkLoginForm()

	subtests := []struct {
		name string
		run  func(*console)
	}{
		{"table", testKeyTable},
		{"ranges", testRanges},
		{"indexes", testIndexQueries},
		{"hostile data", testHostileData},
		{"large values", testLargeValues},
		{"exact bytes", testExactBytes},
		{"overwrites", testOverwrites},
		{"races", testRaces},
		{"expiry", testExpiry},
		{"siblings", testSiblings},
		{"unsaved edits", testUnsavedEdits},
		{"failed writes", testFailedWrites},
		{"import", testImport},
		{"bucket settings", testBucketSettings},
		{"DynamoDB table", testDynamoDBTable},
		{"outdated pages", testOutdatedPages},
		{"users", testUsers},
		{"own user", testOwnUser},
		{"backups", testBackups},
		{"history", testHistory},
		{"undo", testUndo},
		{"consistency", testConsistency},
		{"one prefix", testUserWithOnePrefix},
		{"manager", testManager},
		{"reader and observer", testReaderAndObserver},
	}
	for _, subtest := range subtests {
		t.Run(subtest.name, func(t *testing.T) {
			c.t = t
			defer c.discardView()
			subtest.run(c)
		})
	}
}

// discardView leaves the current view even if it has unsaved changes, so that one failed subtest
// does not fail the others.
func (c *console) discardView() {
	eval[any](c.tab, `import('/console/router.js').then((router) => {
		document.querySelector('dialog').close()
		router.navigate('#/events')
	})`)
}

func (c *console) checkLoginForm() {
	c.shows("Log in to Rondo")
	c.inspect("login")
	c.logIn(attack, "wrong")
	c.shows("Incorrect user name or password")
	header := eval[string](c.tab, "document.querySelector('header').innerText.trim()")
	assert.Equal(c.t, "Rondo", header, "the header after a failed login")
	c.logIn("ops", c.opsPassword)
	c.shows("Healthy:")
}

func (c *console) logIn(name, password string) {
	c.t.Helper()
	c.shows("Log in to Rondo")
	c.fill("Name", name)
	c.fill("Password", password)
	c.press("Log in")
}

// switchUser logs out and in again.
func (c *console) switchUser(name, password string) {
	c.t.Helper()
	c.discardView()
	eval[any](c.tab, "document.querySelector('header .session').click()")
	c.logIn(name, password)
	c.until(fmt.Sprintf("document.querySelector('header').innerText.includes(%s)", js(name+", log out")))
}

// api sends a request as an admin, and returns the response. It must be successful.
func (c *console) api(method, path, body string, header ...string) string {
	c.t.Helper()
	return request(c.t, method, c.node+path, body, append(header, "Authorization", "Bearer "+c.adminPassword)...)
}

// getWith sends a GET request with a password, and returns the response, whatever its status.
func (c *console) getWith(password, path string) (status int, body string) {
	c.t.Helper()
	req, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, c.node+path, nil)
	require.NoError(c.t, err)
	req.Header.Set("Authorization", "Bearer "+password)
	resp, err := http.DefaultClient.Do(req)
	require.NoError(c.t, err)
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	require.NoError(c.t, err)
	return resp.StatusCode, string(data)
}

func decode[T any](c *console, document string) T {
	c.t.Helper()
	var decoded T
	if err := json.Unmarshal([]byte(document), &decoded); err != nil {
		c.t.Fatalf("%v: %.200s", err, document)
	}
	return decoded
}

func (c *console) addUser(name string, grants ...string) (password string) {
	c.t.Helper()
	body, err := json.Marshal(api.UserChange{Grants: grants})
	require.NoError(c.t, err)
	return decode[api.User](c, c.api("POST", "/v1/users/"+name, string(body))).Password
}

// stored returns the versions of a key, given as BUCKET/KEY.
func (c *console) stored(key string) []api.Value {
	c.t.Helper()
	status, body := c.getWith(c.adminPassword, "/v1/kv/"+key)
	if status == http.StatusNotFound {
		return nil
	}
	require.Equal(c.t, http.StatusOK, status, "GET %s: %s", key, body)
	return decode[api.Object](c, body).Values
}

// wantStored checks the values of a key, newest first.
func (c *console) wantStored(key string, want ...string) {
	c.t.Helper()
	var got []string
	for _, value := range c.stored(key) {
		got = append(got, string(value.Data))
	}
	if fmt.Sprintf("%q", got) != fmt.Sprintf("%q", want) {
		c.t.Errorf("%s has %.200q, want %.200q", key, got, want)
	}
}

// interceptNext replaces the page's next request with a method. replacement is the body of an async
// JavaScript function, which can use the real function send and the arguments url and options.
func (c *console) interceptNext(method, replacement string) {
	c.t.Helper()
	eval[any](c.tab, fmt.Sprintf(`(() => {
		const send = window.fetch.bind(window)
		window.fetch = async (url, options) => {
			if (options.method !== %s) return send(url, options)
			window.fetch = send
			%s
		}
	})()`, js(method), replacement))
}

func testBackups(c *console) {
	c.visit("#/backups")
	c.shows("none has been recorded")
	c.shows("This node has no backup location.")
	c.inspect("backups-none")

	recordBackup := func(age time.Duration) {
		c.api("PUT", "/v1/cluster/backup", fmt.Sprintf(`{"ended":%q}`, time.Now().Add(-age).Format(time.RFC3339)))
		c.refresh()
	}
	recordBackup(120 * time.Hour)
	c.shows("Overdue: the last backup is 5 days old.")
	recordBackup(3 * time.Hour)
	c.shows("Recent: the last backup is 3 hours old.")
	c.inspect("backups")
}

// refresh makes the console poll now, as it does when its tab becomes visible.
func (b *tab) refresh() {
	eval[any](b, "void document.dispatchEvent(new Event('visibilitychange'))")
}
