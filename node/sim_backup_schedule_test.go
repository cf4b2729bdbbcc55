package node

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/jobs"
)

// A cluster that is switched off every night must still make its first backup.
func TestMissedFirstBackupIsMadeUpFor(t *testing.T) {
	withJobs(t, func(c *jobs.Config) {
		c.Interval = 24 * time.Hour
		c.Offset = 30 * time.Minute // the simulation begins at midnight
	}, func(t *testing.T, j *jobTest) {
		j.fill("k")
		assert.Contains(t, j.ok("n1", http.MethodGet, "backups", "").Body, `"time":"00:30"`)
		require.Empty(t, j.recentJobs())

		nodes := []string{"n1", "n2", "n3"}
		for _, name := range nodes {
			j.do("crash " + name)
		}
		time.Sleep(time.Hour)
		for _, name := range nodes {
			j.do("start " + name)
		}
		time.Sleep(2 * time.Minute)
		assert.Len(t, j.backups(), 1, "%+v", j.recentJobs())
	})
}

func TestBackupTimeSetting(t *testing.T) {
	config := Config{BackupTo: "./backups", BackupInterval: 6 * time.Hour, BackupTime: "14:30"}
	settings, err := config.backupSettings()
	require.NoError(t, err)
	assert.Equal(t, 14*time.Hour+30*time.Minute, settings.Offset)

	for want, config := range map[string]Config{
		"--backup-time needs --backup-to": {BackupTime: "02:30"},
		"needs a --backup-interval":       {BackupTo: "./backups", BackupTime: "00:00"},
		"divides a day":                   {BackupTo: "./backups", BackupTime: "02:30", BackupInterval: 7 * time.Hour},
		"is a number of days":             {BackupTo: "./backups", BackupTime: "02:30", BackupInterval: 36 * time.Hour},
		"not a time of day":               {BackupTo: "./backups", BackupTime: "24:00", BackupInterval: time.Hour},
		"HH:MM in UTC":                    {BackupTo: "./backups", BackupTime: "02:30+01:00", BackupInterval: time.Hour},
	} {
		assert.ErrorContains(t, config.validate(), want)
	}
}
