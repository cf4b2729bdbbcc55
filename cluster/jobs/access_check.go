package jobs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/internal/pacing"
)

// Mounts and credentials differ between nodes, and change at a restart, while an inspection shows only
// one node's view. So each node also reads the location itself. That writes nothing, and decides nothing.
const (
	accessCheckTimeout = time.Minute
	accessRecheckDelay = 10 * time.Second // while there is a problem
)

var errAccessCheckTimeout = errors.New("no successful response within a minute")

// AccessProblem says why this node could not restore the last backup, and what to do. It returns "" if
// no problem is known. It does not access the location.
func (m *Manager) AccessProblem() string {
	if problem := m.accessProblem.Load(); problem != nil {
		return *problem
	}
	return ""
}

// checkAccessRegularly updates AccessProblem until ctx ends. It begins as soon as there is a ring.
func (m *Manager) checkAccessRegularly(ctx context.Context) {
	delay := pollInterval
	for pacing.Sleep(ctx, delay) == nil {
		s, err := m.state()
		if err != nil || m.config.Node.Layout() == nil { // Status reports the error
			continue
		}
		problem := m.checkAccess(ctx, s.Location)
		if ctx.Err() != nil {
			return
		}
		m.accessProblem.Store(&problem)
		delay = inspectionInterval
		if problem != "" {
			delay = accessRecheckDelay
		}
	}
}

// checkAccess compares the location with what the cluster has recorded about it.
func (m *Manager) checkAccess(ctx context.Context, recorded locationState) (problem string) {
	ctx, cancel := context.WithTimeoutCause(ctx, accessCheckTimeout, errAccessCheckTimeout)
	defer cancel()
	overview, err := backup.ReadOverview(ctx, m.location)
	if err != nil {
		return fmt.Sprintf("the backup location %s cannot be read (%v); check RONDO_BACKUP_TO, and its mount, permissions or credentials.", m.config.Location, err)
	}

	observed := recorded
	m.observe(&observed, overview)
	isReported := recorded.lostBackup() != "" // by Status
	if lost := observed.lostBackup(); lost != "" && !isReported {
		return fmt.Sprintf(`the backup location %s lacks the backup %s; mount the storage that has it, or accept the loss with POST /v1/backups and the body {"force":true}.`, m.config.Location, lost)
	}
	hasMoved := recorded.Name != "" && recorded.Name != m.config.Location
	if hasMoved && !overview.Has(recorded.NewestID) {
		return fmt.Sprintf("the backup location %s lacks the last backup, which was written to %s; give all nodes the same RONDO_BACKUP_TO, and make a backup with POST /v1/backups.", m.config.Location, recorded.Name)
	}
	return ""
}
