//go:build system

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
)

// guidesDir contains the guides whose recipes are run.
const guidesDir = "../../../docs/operations"

// controlVariable turns this test binary into the helper that the shell functions call. Its value
// is the URL at which the running test listens.
const controlVariable = "RECIPE_CONTROL"

// testShellFunctions replaces the functions of docs/operations/shell-functions.md with ones that
// control the test's nodes.
const testShellFunctions = `
start()   { "$HELPER" start "$1"; }
stop()    { "$HELPER" stop "$1"; }
release() { rondo version | sed -nE 's/^rondo ([^+ ,]+).*/\1/p'; }
install() { "$HELPER" install "$1"; }
wipe()    { "$HELPER" wipe "$1"; }
url()     { "$HELPER" url "$1"; }
setting() { "$HELPER" setting "$1" "$2"; }
secret()  { "$HELPER" secret "$1" < "$2"; }
backups() { echo "$BACKUPS"; }
`

func init() {
	if address := os.Getenv(controlVariable); address != "" {
		os.Exit(callTest(address, os.Args[1:]))
	}
}

// callTest asks the running test to act on a node, prints the response, and returns an exit code.
func callTest(address string, args []string) int {
	var file io.Reader
	if args[0] == "secret" {
		file = os.Stdin
	}
	status, body, err := request(context.Background(), http.MethodPost, address+"/"+strings.Join(args, "/"), file, nil)
	fmt.Print(string(body))
	if err != nil || status != http.StatusOK {
		fmt.Fprintln(os.Stderr, strings.Join(args, " "), "failed:", status, err)
		return 1
	}
	return 0
}

// recipe is a tested section of a guide.
type recipe struct {
	name   string // the section's heading
	script string // its shell blocks, concatenated
}

// recipeMarker marks a section of a guide as a recipe.
const recipeMarker = "<!-- recipe -->"

var (
	shellBlock    = regexp.MustCompile("(?ms)^```sh\n(.*?)^```$")
	shellFunction = regexp.MustCompile(`(?m)^([a-z]+)\(\)`)
)

// readGuide returns the text of a page in docs/operations.
func readGuide(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(guidesDir, page))
	require.NoError(t, err)
	return string(text)
}

// readRecipes returns the recipes of the given guides, in order.
func readRecipes(t *testing.T, pages ...string) []recipe {
	t.Helper()
	var recipes []recipe
	for _, page := range pages {
		for _, section := range strings.Split(readGuide(t, page), "\n## ") {
			if !strings.Contains(section, "\n"+recipeMarker+"\n") {
				continue
			}
			heading, _, _ := strings.Cut(section, "\n")
			var script strings.Builder
			for _, block := range shellBlock.FindAllStringSubmatch(section, -1) {
				script.WriteString(block[1])
			}
			recipes = append(recipes, recipe{heading, script.String()})
		}
	}
	return recipes
}

// singleRegionGuides returns all guides except those that TestRegionRecipes runs.
func singleRegionGuides(t *testing.T) []string {
	t.Helper()
	entries, err := os.ReadDir(guidesDir)
	require.NoError(t, err)
	var pages []string
	for _, entry := range entries {
		if !slices.Contains(regionGuides, entry.Name()) {
			pages = append(pages, entry.Name())
		}
	}
	return pages
}

// functionNames returns the sorted names of the shell functions that a text defines.
func functionNames(text string) []string {
	var names []string
	for _, match := range shellFunction.FindAllStringSubmatch(text, -1) {
		names = append(names, match[1])
	}
	slices.Sort(names)
	return names
}

// scenario describes the initial state that a recipe needs, and the expected result.
type scenario struct {
	members    int
	zones      bool                 // two nodes in each zone
	spare      []string             // machines whose nodes have not been started yet
	args       map[string][]string  // extra flags for the spare nodes
	setup      func(env *recipeEnv) // optional; runs before the recipe, for example to kill a node
	wantOwners []string             // the ring's members after the recipe
	check      func(env *recipeEnv) // optional; makes further assertions after the recipe
	secured    bool                 // the nodes and the script have a cluster secret
	backupTo   bool                 // the nodes have a backup location
	// upgradeFrom is the program that the nodes run until this build is installed. With "", they begin
	// with this build, and nextBinary is installed.
	upgradeFrom string
	drainDelay  string // the nodes' --drain-delay; "" = off
	// allowedFailures is how many requests may fail because they were in flight when a node was
	// killed or closed a connection.
	allowedFailures int
}

// noAutoJoin are the flags that make a node wait for an explicit ring change.
var noAutoJoin = []string{"--auto-join", "false"}

// scenarios maps each recipe's heading to its scenario.
var scenarios = map[string]scenario{
	"Rolling upgrade":                 {members: 3, wantOwners: []string{"n1", "n2", "n3"}, check: (*recipeEnv).checkUpgraded, allowedFailures: 3},
	"Enable TLS on a running cluster": {members: 3, wantOwners: []string{"n1", "n2", "n3"}, check: (*recipeEnv).checkSecretRequired, allowedFailures: 6},
	"Rotate the cluster secret":       {members: 3, secured: true, wantOwners: []string{"n1", "n2", "n3"}, check: (*recipeEnv).checkSecretRotated},
	"Add a node":                      {members: 3, spare: []string{"n4", "n5"}, wantOwners: []string{"n1", "n2", "n3", "n4", "n5"}},
	"Remove a node":                   {members: 4, wantOwners: []string{"n1", "n2", "n3"}, check: func(env *recipeEnv) { env.checkStopped("n4") }, allowedFailures: 1, drainDelay: "5s"},
	"Replace a dead node": {
		members: 3, setup: func(env *recipeEnv) { env.kill("n3") },
		wantOwners: []string{"n1", "n2", "n3"}, allowedFailures: 8,
	},
	"Replace a dead node under a new name": {
		members: 3, spare: []string{"n6"}, setup: func(env *recipeEnv) { env.kill("n3") },
		wantOwners: []string{"n1", "n2", "n6"}, allowedFailures: 8,
	},
	"Migrate to new hardware": {
		members: 3, spare: []string{"m1", "m2", "m3"},
		args:       map[string][]string{"m1": noAutoJoin, "m2": noAutoJoin, "m3": noAutoJoin},
		wantOwners: []string{"m1", "m2", "m3"}, check: func(env *recipeEnv) { env.checkStopped("n1", "n2", "n3") },
		allowedFailures: 3,
	},
	"Schedule nightly backups": {members: 3, wantOwners: []string{"n1", "n2", "n3"}, allowedFailures: 3},
	"Restore a deleted bucket": {
		members: 3, backupTo: true, setup: (*recipeEnv).deleteCarts, wantOwners: []string{"n1", "n2", "n3"},
		check: (*recipeEnv).checkCartsRestored,
	},
	"Recover from a zone outage": {
		members: 6, zones: true, setup: func(env *recipeEnv) { env.kill("n5", "n6") },
		wantOwners: []string{"n1", "n2", "n3", "n4", "n5", "n6"}, allowedFailures: 16,
	},
}

// recipeEnv is the running cluster and workload of a scenario.
type recipeEnv struct {
	t             *testing.T
	scenario      scenario
	dir           string // the working directory of the scripts
	nodes         []*process
	clients       *clients
	backups       *backups
	carts         string // a digest of what was deleted
	mu            sync.Mutex
	upgradedNodes map[string]bool // names of the nodes on which the new release was installed
}

// Every recipe in docs/operations runs as written, under load. No consistency guarantee is violated,
// client requests succeed, the ring ends up with the expected owners, and no data is left elsewhere.
func TestRecipes(t *testing.T) {
	t.Parallel()
	documented := functionNames(readGuide(t, "shell-functions.md"))
	if implemented := functionNames(testShellFunctions); !slices.Equal(documented, implemented) {
		t.Errorf("shell-functions.md defines %v, but this test implements %v", documented, implemented)
	}
	seen := map[string]bool{}
	for _, r := range readRecipes(t, singleRegionGuides(t)...) {
		p, known := scenarios[r.name]
		require.True(t, known, "this test does not know the recipe %q", r.name)
		require.NotEmpty(t, r.script, "the commands of recipe %q", r.name)
		require.False(t, seen[r.name], "two recipes are named %q", r.name)
		seen[r.name] = true
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			newRecipeEnv(t, p).runUnderLoad(r.script)
		})
	}
	if len(seen) != len(scenarios) {
		t.Errorf("the guides have only %d of the %d recipes that this test knows", len(seen), len(scenarios))
	}
}

func newRecipeEnv(t *testing.T, p scenario) *recipeEnv {
	t.Helper()
	env := &recipeEnv{t: t, scenario: p, dir: t.TempDir(), upgradedNodes: map[string]bool{}}
	if p.secured {
		require.NoError(t, os.WriteFile(filepath.Join(env.dir, "secret"), []byte(firstSecret), 0o600))
	}
	flags := []string{"--auto-replace", "3s", "--cache", "16MiB"}
	if p.backupTo {
		flags = append(flags, "--backup-to", t.TempDir())
	}
	if p.drainDelay != "" {
		flags = append(flags, "--drain-delay", p.drainDelay)
	}
	zoned := func(i int) []string {
		if !p.zones {
			return nil
		}
		return []string{"--zone", string(rune('a' + i/2))}
	}
	env.nodes = startClusterWith(t, p.members, func(i int, p *proc.Process) {
		p.Binary = cmp.Or(env.scenario.upgradeFrom, binary)
		p.Args = slices.Concat(flags, zoned(i))
		p.Env = append(p.Env, "RONDO_ANONYMOUS=admin") // the workload does not authenticate
		if env.scenario.secured {
			env.writeSecretFile(p, []byte(firstSecret))
		}
	})
	for _, n := range env.nodes { // on the same machine, HTTP is enough
		n.url = strings.Replace(n.url, "https://", "http://", 1)
	}
	for i, name := range p.spare {
		n := newNode(t, env.nodes[0], p.members+1+i, p.args[name]...)
		n.Name = name
		n.Data, n.Log = filepath.Join(filepath.Dir(n.Data), name),
			filepath.Join(filepath.Dir(n.Log), name+".log")
		env.nodes = append(env.nodes, n)
	}
	return env
}

// firstSecret is the initial cluster secret of a secured scenario.
var firstSecret = strings.Repeat("0123456789abcdef", 4) + "\n"

// writeSecretFile writes the file that --secret-file names on a machine.
func (env *recipeEnv) writeSecretFile(p *proc.Process, text []byte) {
	p.SecretFile = p.Data + ".secret"
	assert.NoError(env.t, os.WriteFile(p.SecretFile, text, 0o600))
}

// runUnderLoad runs the commands of a recipe under load.
func (env *recipeEnv) runUnderLoad(script string) {
	t := env.t
	members := env.nodes[:env.scenario.members]
	env.backups = newBackups(t, members...)
	fill(t, effort.PickNightly(500, 2000), 1000, members...)
	awaitSettled(t, members...)
	env.clients = startClients(t, verify.Config{
		Clients: 4, Pace: 20 * time.Millisecond, Seed: 1,
	}, env.nodes...)
	env.clients.await(time.Now(), 200)
	began := time.Now()
	if env.scenario.setup != nil {
		env.scenario.setup(env)
	}
	env.run(script)
	var owners []*process
	for _, name := range env.scenario.wantOwners {
		owners = append(owners, env.named(name))
	}
	awaitSettled(t, owners...)
	// A quick recipe can end before the clients have sent enough requests.
	env.clients.checkSuccessRate("all along", env.clients.await(began, minJudgedRequests), env.scenario.allowedFailures)
	if env.scenario.check != nil {
		env.scenario.check(env)
	}
	env.clients.finish()
}

// run executes a recipe's script with bash.
func (env *recipeEnv) run(script string) {
	t, began := env.t, time.Now()
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(env.serve))
	defer server.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 2*changeTime)
	defer cancel()
	self, err := os.Executable()
	require.NoError(t, err)
	var urls []string
	for _, p := range env.nodes {
		urls = append(urls, strings.TrimPrefix(p.url, "http://"))
	}
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", testShellFunctions+script)
	cmd.Dir = env.dir
	cmd.WaitDelay = 5 * time.Second
	cmd.Env = append(os.Environ(), "HELPER="+self, controlVariable+"="+server.URL,
		"RONDO_NODE="+strings.Join(urls, ","), "BACKUPS="+env.backups.url(),
		"PATH="+filepath.Dir(binary)+":"+os.Getenv("PATH"))
	if env.scenario.secured {
		cmd.Env = append(cmd.Env, "RONDO_SECRET_FILE="+filepath.Join(env.dir, "secret"))
	}
	out, err := cmd.CombinedOutput()
	t.Logf("%.1f s:\n%s", time.Since(began).Seconds(), out)
	require.NoError(t, err, "the recipe failed")
}

// named returns the node with the given name, or nil.
func (env *recipeEnv) named(name string) *process {
	for _, p := range env.nodes {
		if p.Name == name {
			return p
		}
	}
	return nil
}

// serve handles the requests of the shell functions, which have the form POST /function/node.
func (env *recipeEnv) serve(w http.ResponseWriter, r *http.Request) {
	env.mu.Lock()
	defer env.mu.Unlock()
	function, name, _ := strings.Cut(strings.Trim(r.URL.Path, "/"), "/")
	name, setting, _ := strings.Cut(name, "/")
	p := env.named(name)
	if p == nil {
		http.Error(w, "there is no machine "+name, http.StatusNotFound)
		return
	}
	var err error
	switch function {
	case "start":
		err = p.Start()
	case "stop":
		err = p.Stop(10 * time.Second)
	case "install":
		p.Binary = binary
		if env.scenario.upgradeFrom == "" {
			p.Binary, err = nextBinary()
		}
		env.upgradedNodes[name] = true
	case "wipe":
		err = os.RemoveAll(p.Data)
	case "url":
		_, err = fmt.Fprintln(w, strings.TrimPrefix(p.url, "http://"))
	case "setting":
		if !strings.HasPrefix(setting, "SECRET_FILE=") { // the test chooses the path of the secret file
			p.Env = append(p.Env, "RONDO_"+setting)
		}
	case "secret":
		var text []byte
		text, err = io.ReadAll(r.Body)
		if err == nil {
			env.writeSecretFile(p.Process, text)
		}
	default:
		err = fmt.Errorf("unknown shell function %q", function)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

// kill kills nodes and waits until the others have declared them dead.
func (env *recipeEnv) kill(names ...string) {
	env.t.Helper()
	for _, name := range names {
		env.named(name).kill()
	}
	var rest []*process
	for _, p := range env.nodes[:env.scenario.members] {
		if p.Running() {
			rest = append(rest, p)
		}
	}
	awaitAliveCount(env.t, len(rest), rest...)
}

// checkUpgraded checks that the new release was installed on every node.
func (env *recipeEnv) checkUpgraded() {
	env.t.Helper()
	for _, p := range env.nodes {
		if !env.upgradedNodes[p.Name] {
			env.t.Errorf("%s was not upgraded", p.Name)
		}
	}
}

// checkSecretRequired checks that nodes without a secret cannot join.
func (env *recipeEnv) checkSecretRequired() {
	env.t.Helper()
	env.checkOutsidersRejected(func(p *proc.Process) { p.SecretFile = "" })
}

// checkSecretRotated checks that clients can connect with the CA file that they got before the
// rotation, and that nodes with the initial secret can no longer join.
func (env *recipeEnv) checkSecretRotated() {
	env.t.Helper()
	env.run(`for node in n1 n2 n3; do curl -fsS --cacert ca.pem "https://$(url "$node")/readyz"; done`)
	env.checkOutsidersRejected(func(p *proc.Process) { env.writeSecretFile(p, []byte(firstSecret)) })
}

// checkOutsidersRejected starts three more nodes, modified by change, that try to join the cluster.
// It checks that they form a separate cluster, that both clusters stay healthy, and that the log
// reports the mismatched secret.
func (env *recipeEnv) checkOutsidersRejected(change func(*proc.Process)) {
	env.t.Helper()
	var outsiders []*process
	var join []string
	for i := range 3 {
		p := newNode(env.t, env.nodes[0], 7+i)
		p.Founders = []string{"n7", "n8", "n9"}
		change(p.Process)
		p.url = strings.Replace(p.url, "https://", "http://", 1)
		outsiders = append(outsiders, p)
		join = append(join, net.JoinHostPort(p.Host, strconv.Itoa(p.Gossip)))
	}
	for _, p := range outsiders {
		p.Join = slices.Concat(p.Join, join)
		p.Env = []string{"RONDO_ANONYMOUS=admin"}
		p.start()
	}
	awaitSettled(env.t, outsiders...)
	poll.Until(env.t, "a warning about the secret", 30*time.Second, 5*time.Millisecond, func() error {
		log := env.nodes[0].LogTail(500)
		return poll.Expect(strings.Contains(log, "uses another cluster secret"), "the log has:\n%s", log)
	})
	time.Sleep(5 * time.Second)
	awaitAliveCount(env.t, len(outsiders), outsiders...)
	awaitAliveCount(env.t, len(env.nodes), env.nodes...)
}

// checkStopped checks that the named nodes are no longer running.
func (env *recipeEnv) checkStopped(names ...string) {
	env.t.Helper()
	for _, name := range names {
		if env.named(name).Running() {
			env.t.Errorf("%s still runs", name)
		}
	}
}
