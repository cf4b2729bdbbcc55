package deploy_test

import (
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/node"
)

const chart = "helm/rondo/"

// Reapplying the manifests must not have surprising effects.
func TestManifestsCanBeAppliedAgain(t *testing.T) {
	// The next apply would undo such a command, and remove several pods at once.
	assert.Empty(t, regexp.MustCompile(`kubectl scale .*--replicas`).FindString(read(t, guides+"kubernetes.md")), "the Kubernetes guide scales without editing the manifest")
}

// The chart installs the image of this release, and the documented commands name that version.
func TestChartHasTheReleaseVersion(t *testing.T) {
	for _, line := range []string{"version: " + node.Release, `appVersion: "` + node.Release + `"`} {
		assert.Contains(t, read(t, chart+"Chart.yaml"), "\n"+line+"\n", "Chart.yaml lacks the line %s: change it, and run make manifests", line)
	}
	published := regexp.MustCompile(regexp.QuoteMeta("ghcr.io/rondodb/rondo") + `(?::|/charts/rondo --version )([\w.-]+)`)
	for _, page := range []string{chart + "README.md", guides + "install.md", guides + "docker-compose.md"} {
		names := published.FindAllStringSubmatch(read(t, page), -1)
		require.NotEmpty(t, names, page)
		for _, name := range names {
			assert.Equal(t, node.Release, name[1], page)
		}
	}
}

// The chart refuses unknown settings, so it must know all of them, and which of them are booleans.
func TestChartKnowsEverySetting(t *testing.T) {
	var schema struct {
		Properties struct {
			Settings struct{ PropertyNames struct{ Enum []string } }
		}
	}
	require.NoError(t, json.Unmarshal([]byte(read(t, chart+"values.schema.json")), &schema))
	var names, booleans []string
	for _, setting := range node.Settings() {
		names = append(names, setting.Name)
		if setting.Default == "true" || setting.Default == "false" {
			booleans = append(booleans, strconv.Quote(setting.Name))
		}
	}

	slices.Sort(names)
	if got := slices.Sorted(slices.Values(schema.Properties.Settings.PropertyNames.Enum)); !slices.Equal(got, names) {
		t.Errorf("values.schema.json lists the settings\n%v\nbut a node has\n%v", got, names)
	}
	slices.Sort(booleans)
	list := "(list " + strings.Join(booleans, " ") + ")"
	assert.Contains(t, read(t, chart+"templates/check-values.yaml"), list, "check-values.yaml must accept every boolean setting")
}

// Operators edit rondo.env. When a release also changes it, dpkg asks which version to keep, even
// with -y, and fails if it is not run interactively.
func TestUpgradeKeepsEditedSettings(t *testing.T) {
	install := regexp.MustCompile(`(?m)^install\(\).*$`).FindString(read(t, guides+"shell-functions.md"))
	assert.Contains(t, install, "--force-confold", "the upgrade may stop at an interactive prompt")
}
