package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func TestDurationsHaveDaysAndWeeks(t *testing.T) {
	s := &shell.Session{}
	var check func(cmd *cobra.Command)
	check = func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() != "duration" {
				return
			}
			assert.NoError(t, f.Value.Set("1w1.5d30m"), "%s --%s", cmd.CommandPath(), f.Name)
			assert.Equal(t, "204h30m0s", f.Value.String(), "%s --%s", cmd.CommandPath(), f.Name)
		})
		for _, sub := range cmd.Commands() {
			check(sub)
		}
	}
	check(newRootCommand(s))

	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	r := addGrantFlags(flags)
	require.NoError(t, flags.Set("expires", "30d"))
	user, err := r.applyToUser(s, api.UserChange{})
	require.NoError(t, err, "--expires 30d")
	assert.Equal(t, 30*24*time.Hour, time.Until(*user.Expires).Round(24*time.Hour), "--expires 30d")
}

func TestDurationSettingsHaveDays(t *testing.T) {
	stdout, stderr, _ := rondo(t, &fake{}, "", "config", "print", "--auto-remove", "7d")
	if want := "168h"; !strings.Contains(stdout, want) {
		t.Errorf("got %s%s, want %s", stdout, stderr, want)
	}
}
