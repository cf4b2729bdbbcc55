package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

const (
	// inspectionInterval is how often one node checks the location, and renews the cluster's ownership of
	// it. A clone has watched the last inspection for a shorter time than its original, so it comes too late.
	inspectionInterval = 10 * time.Minute

	// lossReportTime is how long the loss of the whole location is reported, and suspends pruning.
	lossReportTime = 7 * 24 * time.Hour
)

// inspection identifies the last inspection that a node has begun.
type inspection struct {
	Number int64      `json:"number"`
	Epoch  ring.Epoch `json:"epoch,omitempty"`
}

// locationState is what the cluster knows about its backup location.
type locationState struct {
	// The newest backup that a job has made, and the Settings.Location of its runner.
	Name       string `json:"name,omitempty"`
	NewestID   string `json:"newest_id,omitempty"`
	NewestMark int64  `json:"newest_mark,omitempty"`

	// LostID is the backup that was the newest when the whole location was lost; "" if it was not.
	LostID string    `json:"lost_id,omitempty"`
	LostAt time.Time `json:"lost_at,omitzero"`

	LostManifest string `json:"lost_manifest,omitempty"` // see backup.Overview.NewestLost
	IsEmptied    bool   `json:"emptied,omitempty"`       // the location has had backups, and now has none

	Damaged       int    `json:"damaged,omitempty"`        // number of damaged backups
	NewestDamaged string `json:"newest_damaged,omitempty"` // ID of one of them

	NotOwner string `json:"not_owner,omitempty"` // why the cluster may not write there; "" if it may
}

// observe records the damaged and lost backups of this node's location in l.
func (m *Manager) observe(l *locationState, overview *backup.Overview) {
	now := m.now()
	l.IsEmptied = l.Name == m.config.Location && overview.IsEmpty()
	l.LostManifest = overview.NewestLost()
	damaged := overview.Damaged()
	l.Damaged = len(damaged)
	l.NewestDamaged = ""
	if len(damaged) > 0 {
		l.NewestDamaged = damaged[len(damaged)-1]
	}

	if overview.Has(l.LostID) || now.Sub(l.LostAt).Abs() > lossReportTime {
		l.forgetLoss()
	}
	lacksNewest := l.Name == m.config.Location && !overview.Has(l.NewestID)
	if l.LostID == "" && lacksNewest && overview.Predates(m.config.Node.Layout().ClusterIDHash(), l.NewestMark) {
		l.LostID = l.NewestID
		l.LostAt = now
	}
}

// lostBackup returns the ID of a backup that has vanished, or "".
func (l *locationState) lostBackup() string { return cmp.Or(l.LostID, l.LostManifest) }

func (l *locationState) forgetLoss() {
	l.LostID = ""
	l.LostAt = time.Time{}
}

// recordBackup notes that a job has completed a backup in the location with a name.
func (l *locationState) recordBackup(name string, completed *backup.Backup, wasForced bool) {
	l.Name = name
	l.NewestID = completed.Name()
	l.NewestMark = completed.Mark.Number
	l.NotOwner = ""
	if wasForced {
		l.forgetLoss()
	}
}

// problems returns a sentence for lost backups, and one for damaged backups, if there are any.
func (l *locationState) problems() (sentences []string) {
	if lost := l.lostBackup(); lost != "" {
		sentences = append(sentences, fmt.Sprintf(`The backup location has lost the backup %s, and perhaps older ones, whose files are not pruned: check its mount and its lifecycle rules, and put the files back, or accept the loss with POST /v1/backups and the body {"force":true}.`, lost))
	} else if l.IsEmptied {
		sentences = append(sentences, "All backups have been deleted: make one with POST /v1/backups.")
	}
	if l.Damaged > 0 {
		sentences = append(sentences, fmt.Sprintf("The backup location has %s, most recently %s: check its storage, and put back good copies of the files, or delete each damaged backup with DELETE /v1/backups/ID.", humanize.Plural(l.Damaged, "damaged backup"), l.NewestDamaged))
	}
	return sentences
}

// inspectRegularly takes this node's turns at inspecting the location, until ctx ends.
func (m *Manager) inspectRegularly(ctx context.Context) {
	var last inspection
	lastSeen := time.Now()
	for pacing.Sleep(ctx, pollInterval) == nil {
		s, err := m.state()
		if ready, _ := m.config.Node.Ready(); !ready || err != nil { // Run reports the error
			continue
		}
		if s.Inspection != last {
			last = s.Inspection
			lastSeen = time.Now()
		}
		// After a forced failover, the new primary takes the location from the former one at once.
		next := inspection{Number: last.Number + 1, Epoch: m.config.Node.Layout().Epoch()}
		if time.Since(lastSeen) < inspectionInterval && next.Epoch == last.Epoch {
			continue
		}

		lastSeen = time.Now()
		err = m.inspect(ctx, last, next)
		if err != nil && !errors.Is(err, errUnchanged) && ctx.Err() == nil {
			m.config.Logger.Warn("cannot inspect the backup location", "location", m.config.Location, "error", err)
		}
	}
}

// inspect renews the ownership of the location and records its state, unless another node was first.
func (m *Manager) inspect(ctx context.Context, last, next inspection) error {
	var before locationState
	err := m.change(ctx, func(s *state) error {
		if s.Inspection != last {
			return errUnchanged
		}
		s.Inspection = next
		before = s.Location
		return nil
	})
	if err != nil {
		return err
	}

	overview, err := backup.ReadOverview(ctx, m.location)
	if err != nil {
		return err
	}
	after := before
	m.observe(&after, overview)
	if before.LostID == "" && after.LostID != "" {
		// A renewal would erase the only sign of a rollback, so it waits until that has been recorded.
		return m.recordInspection(ctx, before, after)
	}
	after.NotOwner = ""
	renewErr := backup.RenewOwnership(ctx, m.location, m.config.Lineage.Advance)
	if errors.Is(renewErr, backup.ErrNotOwner) {
		after.NotOwner = renewErr.Error()
		renewErr = nil
	}
	return cmp.Or(renewErr, m.recordInspection(ctx, before, after))
}

// recordInspection replaces the state of the location, unless a job is running or has changed it.
func (m *Manager) recordInspection(ctx context.Context, before, after locationState) error {
	if after == before {
		return nil
	}
	return m.change(ctx, func(s *state) error {
		if s.active() != nil || s.Location != before {
			return errUnchanged // a job may have changed the location meanwhile
		}
		s.Location = after
		return nil
	})
}

// observeLocation records the damaged and lost backups during a job, and returns the result.
func (r *runner) observeLocation(ctx context.Context) (locationState, error) {
	m := r.manager
	s, err := m.state()
	if err != nil {
		return locationState{}, err
	}
	overview, err := backup.ReadOverview(ctx, m.location)
	if err != nil {
		return locationState{}, err
	}
	observed := s.Location
	m.observe(&observed, overview)
	if observed == s.Location {
		return observed, nil
	}
	return observed, r.update(ctx, func(s *state, _ *record) { s.Location = observed })
}

// mayPrune records the loss of the location before the next backup hides it. It then forbids pruning, which
// would remove the files that an operator puts back ahead of their manifests.
func (r *runner) mayPrune(ctx context.Context) (bool, error) {
	location, err := r.observeLocation(ctx)
	return location.LostID == "" || r.job.BackupRequest.Force, err
}

// updateLocationHealth calls observeLocation at the end of a job, whose result does not depend on that.
func (r *runner) updateLocationHealth(ctx context.Context) {
	if _, err := r.observeLocation(ctx); err != nil && ctx.Err() == nil {
		r.warn(fmt.Sprintf("cannot update the health of the location: %v", err))
	}
}
