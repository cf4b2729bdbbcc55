package cli

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func TestEventsCommand(t *testing.T) {
	f := newFake(t)
	f.pages["/v1/events"] = `{"events":[
		{"at":"2026-12-24T05:50:49Z","kind":"node_up","text":"n2 is back after 8s.","severity":"resolved"},
		{"at":"2026-12-24T05:50:41Z","kind":"node_down","text":"n2 is down.","severity":"warning"}
	],"unreachable":{"n3":"it is down"}}`
	at := func(second int) string {
		return time.Date(2026, 12, 24, 5, 50, second, 0, time.UTC).Local().Format(time.DateTime)
	}
	want := at(41) + "  ! n2 is down.\n" + at(49) + "  + n2 is back after 8s.\n" +
		"Could not get the events of n3: it is down\n"
	stdout, stderr, code := rondo(t, f, "", "events", "--span", "24h")
	assert.Equal(t, shell.ExitUnavailable, code, stderr)
	assert.Equal(t, want, stdout)
	f.pages["/v1/events"] = `{"events":[]}`
	stdout, _, _ = rondo(t, f, "", "events")
	assert.Contains(t, stdout, "No events")
}
