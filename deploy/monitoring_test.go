package deploy_test

import (
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	rules     = "prometheus/rules.yaml"
	dashboard = "grafana/rondo.json"
	guides    = "../docs/operations/"
)

func read(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(b)
}

// Every metric that the alerts and the dashboard refer to exists.
// docs/metrics.md lists what nodes export; the tests of package node compare the two.
func TestMonitoringNamesWhatExists(t *testing.T) {
	page := read(t, "../docs/metrics.md")
	isDocumented := func(name string) bool { return strings.Contains(page, "\n| `"+name+"` | ") }
	seriesSuffix := regexp.MustCompile(`_(bucket|sum|count)$`) // of histograms and summaries
	for _, file := range []string{rules, dashboard} {
		names := regexp.MustCompile(`\brondo_[a-z_]+`).FindAllString(read(t, file), -1)
		slices.Sort(names)
		names = slices.Compact(names)
		assert.GreaterOrEqual(t, len(names), 10, "%s names only %v", file, names)
		for _, name := range names {
			if !isDocumented(name) && !isDocumented(seriesSuffix.ReplaceAllString(name, "")) {
				t.Errorf("%s names %s, which no node exports", file, name)
			}
		}
	}
	var board struct{ Panels []struct{ Title string } }
	require.NoError(t, json.Unmarshal([]byte(read(t, dashboard)), &board))
	assert.GreaterOrEqual(t, len(board.Panels), 10, "panels of the dashboard")
}

// Every alert links to its own section of the runbook, and the runbook has no other alerts.
func TestAlertsHaveRunbooks(t *testing.T) {
	runbook := read(t, guides+"alerts.md")
	alerts := strings.Split(read(t, rules), "- alert: ")[1:]
	assert.GreaterOrEqual(t, len(alerts), 10, "alerts")
	for _, alert := range alerts {
		name, _, _ := strings.Cut(alert, "\n")
		link := "docs/operations/alerts.md#" + strings.ToLower(name)
		assert.Contains(t, alert, link+"\n")
		assert.Contains(t, runbook, "\n### "+name+"\n")
	}
	if sections := strings.Count(runbook, "\n### "); sections != len(alerts) {
		t.Errorf("the runbook has %d sections for %d alerts", sections, len(alerts))
	}
}

// An alert whose expression can never be true looks like a healthy cluster, so each must fire in a test.
func TestEveryAlertFiresInATest(t *testing.T) {
	names := func(pattern, file string) (found []string) {
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(read(t, file), -1) {
			found = append(found, match[1])
		}
		slices.Sort(found)
		return slices.Compact(found)
	}
	assert.Equal(t, names(`- alert: (\w+)`, rules), names(`alertname="(\w+)"`, "prometheus/rules_test.yaml"))
}
