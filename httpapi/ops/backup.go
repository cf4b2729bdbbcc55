package ops

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/ring"
)

// errLaterBackup aborts a proposal that would not advance the time of the last backup.
var errLaterBackup = errors.New("a later backup is already recorded")

// LastBackupTime returns when the last recorded backup finished. It returns nil if none was
// recorded, or if layout is nil.
func LastBackupTime(layout *ring.Layout) *time.Time {
	if layout == nil {
		return nil
	}
	return decodeBackupTime(layout.Part(ring.LastBackup))
}

func decodeBackupTime(encoded []byte) *time.Time {
	ended, err := time.Parse(time.RFC3339, string(encoded))
	if err != nil {
		return nil
	}
	return &ended
}

// RecordBackupInput is the input of Service.RecordBackup.
type RecordBackupInput struct {
	ended   *time.Time // in UTC and whole seconds; nil only queries the last backup
	isAdmin bool
}

func (in *RecordBackupInput) readRequest(c *call.Call) error {
	const usage = `give the time when the backup finished, as in {"ended":"2026-12-24T02:00:00Z"}, or {}`
	var body struct {
		Ended *time.Time `json:"ended"`
	}
	if err := c.ReadJSON(&body, usage); err != nil {
		return err
	}
	if body.Ended == nil {
		return nil
	}

	ended := body.Ended.UTC().Truncate(time.Second)
	if ended.After(c.Now().Add(time.Minute)) { // a time in the future would mask later backups
		ended = c.Now().UTC().Truncate(time.Second)
	}
	in.ended = &ended
	in.isAdmin = c.IsAdmin()
	return c.Hooks.RequireAudit()
}

// RecordBackup records when a backup finished, unless a later one is recorded. It returns the latest
// backup.
func (s *Service) RecordBackup(ctx context.Context, in RecordBackupInput) (api.LastBackup, error) {
	// The node cannot check the report, which must not let a reader silence the alert about the schedule.
	if in.ended != nil && !in.isAdmin && s.config.Node.Jobs().Interval() > 0 {
		return api.LastBackup{}, problem.Reject(problem.PermissionDenied, "this cluster has scheduled backups, so only an admin can record another one")
	}
	latest := LastBackupTime(s.config.Node.Layout())
	if in.ended != nil {
		err := s.config.Ring.ChangePart(ctx, ring.LastBackup, func(current []byte) ([]byte, error) {
			latest = decodeBackupTime(current)
			// A time in the future was recorded by a node with a wrong clock.
			if latest != nil && !in.ended.After(*latest) && latest.Sub(s.config.Now()) <= time.Minute {
				return nil, errLaterBackup
			}
			latest = in.ended
			return latest.AppendFormat(nil, time.RFC3339), nil
		})
		if err != nil && !errors.Is(err, errLaterBackup) {
			return api.LastBackup{}, err
		}
	}
	return api.LastBackup{
		Ended:            latest,
		UsesTransactions: s.config.Node.UsesTransactions(),
	}, nil
}

// Lineage distinguishes the cluster from its clones; see lineage.Service.
type Lineage interface {
	Current() (*api.Lineage, error)
	Advance(ctx context.Context) (*api.Lineage, error)
}

// Lineage returns the lineage of the cluster, as this node knows it.
func (s *Service) Lineage(context.Context, NoInput) (*api.Lineage, error) {
	return s.config.Node.Lineage().Current()
}

// AdvanceLineage adds a mark to the lineage.
func (s *Service) AdvanceLineage(ctx context.Context, _ AuditedInput) (*api.Lineage, error) {
	return s.config.Node.Lineage().Advance(ctx)
}

// backupSecretSize is in bytes.
const backupSecretSize = 32

// errSecretExists aborts a proposal that would replace the backup secret.
var errSecretExists = errors.New("the backup secret exists already")

// AuditedInput is the input of endpoints that have no options, and that must appear in the audit log. That
// also limits how often a user who is not an admin can call them.
type AuditedInput struct{}

func (*AuditedInput) readRequest(c *call.Call) error {
	if err := c.RequireNoBody(); err != nil {
		return err
	}
	return c.Hooks.RequireAudit()
}

// BackupSecret returns the secret that protects the metadata of encrypted backups. Only the first request
// needs a majority of the members, to create it.
func (s *Service) BackupSecret(ctx context.Context, _ AuditedInput) (api.BackupSecret, error) {
	secret := s.config.Node.Layout().Part(ring.BackupSecret)
	if secret != nil {
		return api.BackupSecret{Secret: hex.EncodeToString(secret)}, nil
	}

	err := s.config.Ring.ChangePart(ctx, ring.BackupSecret, func(current []byte) ([]byte, error) {
		if current != nil {
			secret = current
			return nil, errSecretExists
		}
		secret = make([]byte, backupSecretSize)
		rand.Read(secret) // never fails
		return secret, nil
	})
	if err != nil && !errors.Is(err, errSecretExists) {
		return api.BackupSecret{}, err
	}
	return api.BackupSecret{Secret: hex.EncodeToString(secret)}, nil
}

// TxnLogs keeps the commit records of transactions for backups; see txn.Manager.
type TxnLogs interface {
	BeginHold(ctx context.Context) (id string, err error)
	RenewHold(ctx context.Context, id string) error
	EndHold(ctx context.Context, id string) error
}

// OpenTxnLog starts to keep the writes of transactions.
func (s *Service) OpenTxnLog(ctx context.Context, _ AuditedInput) (api.TxnLog, error) {
	id, err := s.config.Node.TxnLogs().BeginHold(ctx)
	return api.TxnLog{ID: id}, err
}

// RenewTxnLog extends a log, and fails unless it is still open.
func (s *Service) RenewTxnLog(ctx context.Context, in IDInput) (api.TxnLog, error) {
	return api.TxnLog{ID: in.id}, s.config.Node.TxnLogs().RenewHold(ctx, in.id)
}

// CloseTxnLog ends a log.
func (s *Service) CloseTxnLog(ctx context.Context, in IDInput) (api.TxnLog, error) {
	return api.TxnLog{ID: in.id}, s.config.Node.TxnLogs().EndHold(ctx, in.id)
}
