//go:build system

package faults

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	generator "github.com/rondodb/rondo/cmd/rondo/lab/load"
	"github.com/rondodb/rondo/internal/test/effort"
)

// I23: in a gray fault, a node is alive but cannot work. In these tests the fault is on n3, and an
// operator wants to stop n1.

func TestGrayStalledDiskOfAnIdleNode(t *testing.T) {
	t.Parallel()
	g := newGray(loopback(t, 3))
	disk := g.withImage(g.victim)
	g.start()

	thaw := g.freeze(disk.mount)
	g.awaitHealth("degraded", impaired(api.CauseDiskStalled, "n3"))
	g.checkStopRefused()
	thaw()
	g.awaitHealthy()

	out, err := g.upgrade(repairTime)
	require.NoError(t, err, out)
	assert.Contains(t, out, "docker compose up")
}

func TestGrayTwoStalledDisks(t *testing.T) {
	t.Parallel()
	g := newGray(loopback(t, 3))
	disk2 := g.withImage(g.nodes[1])
	disk3 := g.withImage(g.victim)
	g.start()
	g.keepWriting()

	thaw2 := g.freeze(disk2.mount)
	thaw3 := g.freeze(disk3.mount)
	g.awaitHealth("unavailable", impaired(api.CauseDiskStalled, "n2"), impaired(api.CauseDiskStalled, "n3"))
	g.checkStopRefused()
	thaw2()
	thaw3()
	g.awaitHealthy()
}

func TestGrayFailingDisk(t *testing.T) {
	t.Parallel()
	g := newGray(loopback(t, 3))
	disk := g.withImage(g.victim)
	g.start()
	g.keepWriting()

	g.must(disk.fail())
	g.awaitHealth("degraded", impaired(api.CauseDiskFailed, "n3"))
	g.checkStopRefused()
	g.must(disk.cut())
	g.awaitHealthy()
}

func TestGrayFullDisk(t *testing.T) {
	t.Parallel()
	needMounts(t)
	dir := mountDir(t)
	mountTmpfs(t, dir, "64m")
	g := newGray(loopback(t, 3))
	g.victim.Data = filepath.Join(dir, "data")
	g.start()
	g.keepWriting()

	filler, err := ballast(dir, int(g.nodeStatus(g.victim).Disk.ReserveBytes/2))
	g.must(err)
	g.awaitHealth("degraded", impaired(api.CauseDiskFull, "n3"))
	g.checkStopRefused()
	g.must(os.Remove(filler))
	g.awaitHealthy()
}

// A node with a wrong clock takes no clients, but still counts in quorums.
func TestGrayWrongClockOfAnIdleNode(t *testing.T) {
	t.Parallel()
	g := newGray(loopback(t, 3))
	trigger := g.withWrongClock(g.victim)
	g.start()

	g.must(os.WriteFile(trigger, nil, 0o600))
	health := g.awaitHealth("degraded", impaired(api.CauseClock, "n3"))
	require.Len(t, health.Impairments, 1)
	assert.Regexp(t, `2 ?h|1h59m`, health.Impairments[0].Message)
	assert.Equal(t, []string{"clients"}, health.Impairments[0].Affects)
	g.notReady(g.victim, "clock")
	g.checkStopAtFirstYes()
	g.must(os.Remove(trigger))
	g.awaitHealthy()
}

func TestGrayLostLargePackets(t *testing.T) {
	t.Parallel()
	n, c := namespaces(t, 3)
	g := newGray(c)
	g.start()
	g.keepWriting()

	n.loseLargePackets(g.victim)
	health := g.awaitHealth("degraded", impaired(api.CauseLargePacketsLost, "n3"))
	for _, impairment := range health.Impairments {
		assert.Equal(t, "n3", impairment.Node)
		if impairment.Cause == api.CauseLargePacketsLost {
			assert.Contains(t, impairment.Message, "MTU")
		}
	}
	g.checkStopRefused()
	n.heal()
	g.awaitHealthy()
}

// n1 reaches both other nodes, but they would have no quorum without it.
func TestGrayOneWayLink(t *testing.T) {
	t.Parallel()
	n, c := namespaces(t, 3)
	g := newGray(c)
	g.start()
	g.keepWriting()

	n.mute(g.nodes[2:], g.nodes[1:2])
	// TCP fails in both directions, so either end may be named. n2 hears nothing from n3, and may
	// list it as down.
	unreachable := impaired(api.CauseUnreachable, "n2", "n3")
	g.awaitHealth("degraded", func(health *api.ClusterHealth) bool {
		return unreachable(health) || slices.Contains(health.Down, "n3")
	})
	g.checkStopRefused()
	n.heal()
	g.awaitHealthy()
}

// All nodes lose their journals, so that no replica can repair the others.
func TestGrayDeletedJournals(t *testing.T) {
	t.Parallel()
	g := newGray(loopback(t, 3))
	g.start()

	var checks []healthCheck
	for _, p := range g.nodes {
		journals, err := databaseFiles(p.Data, "*.log")
		g.must(err)
		for _, journal := range journals {
			g.must(os.Remove(journal))
		}
		checks = append(checks, func(health *api.ClusterHealth) bool {
			return slices.ContainsFunc(health.Warnings, func(w api.Warning) bool {
				return w.Code == api.WarningJournalDeleted && slices.Contains(w.Nodes, p.Name)
			})
		})
	}
	g.awaitHealth("healthy", checks...)
	g.kill(g.nodes...)
	g.restart(g.nodes...)
	g.awaitHealthy()
}

func TestGrayMovedDirectory(t *testing.T) {
	t.Parallel()
	g := newGray(loopback(t, 3))
	g.start()

	g.stop(g.victim)
	g.victim.Data = g.copyDataDir(g.victim).dir
	g.must(g.victim.Start())
	g.checkStopAtFirstYes()
	g.awaitHealthy()
}

// Unlike a copy of the directory, a snapshot of the volume looks like the original to its node.
func TestGrayRolledBackVolume(t *testing.T) {
	t.Parallel()
	g := newGray(loopback(t, 3))
	disk := g.withImage(g.victim)
	g.start()

	g.stop(g.victim)
	snapshot := disk.file + ".snapshot"
	thaw := g.freeze(disk.mount)
	g.must(runProgram("cp", "--sparse=always", disk.file, snapshot))
	thaw()
	g.restart(g.victim)
	g.awaitHealed(readyTime)
	g.writeKeys(readyTime)

	g.stop(g.victim)
	g.must(unmountSoon(disk.mount))
	disk.file = snapshot
	g.must(disk.attach())
	g.must(g.victim.Start())
	g.checkStopAtFirstYes()
	g.awaitHealthy()
}

var saturation = flag.Duration("saturation", 10*time.Minute, "duration of the load in TestSaturationRaisesNoAlarm")

// I22: a busy node is not taken for an impaired one. The test is not parallel, because it uses all
// processors.
func TestSaturationRaisesNoAlarm(t *testing.T) {
	effort.Require(t, effort.Nightly)
	g := newGray(loopback(t, 3))
	g.start()

	for _, p := range g.nodes {
		one, err := adminClient(p, readyTime)
		g.must(err)
		t.Cleanup(one.Close)
		stop := background(t.Context(), func(ctx context.Context) {
			for !t.Failed() && wait(ctx, 250*time.Millisecond) {
				// The requests do not use ctx, so that the end of the load cannot fail them.
				assert.NoError(t, admin.CheckReady(t.Context(), one), "readiness of %s", p.Name)
				health, err := admin.Health(t.Context(), one)
				if !assert.NoError(t, err, "health of %s", p.Name) {
					return
				}
				assert.Equal(t, "healthy", health.Status, "%s: %s", p.Name, health.Message)
				assert.Empty(t, health.Impairments, p.Name)
				assert.Empty(t, health.Down, p.Name)
				for _, warning := range health.Warnings {
					// This load can outrun compaction, and a warning about that is no false alarm.
					assert.Equal(t, api.WarningWriteBacklog, warning.Code, "%s: %s", p.Name, warning.Message)
				}
			}
		})
		defer stop()
	}

	result, err := generator.Run(t.Context(), generator.Config{
		Nodes:       g.urls(),
		Bucket:      "lww",
		Connections: 512,
		ReadPercent: 20,
		ValueSize:   4096,
		Duration:    *saturation,
	})
	require.NoError(t, err)
	t.Logf("%.0f operations per second; errors: %v", result.All.Rate, result.All.Errors)
	assert.Greater(t, result.Writes.Count, result.Writes.Failed(), "most writes must reach the disks")
}
