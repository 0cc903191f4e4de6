package backupjobs

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
)

// The relay log entries of a backup and of a drill.
type (
	backupLogEntry struct {
		backup.Manifest
		AskedBy string `json:"asked_by"`
	}
	drillLogEntry struct {
		drill.Receipt
		AskedBy string `json:"asked_by"`
	}
)

// appendLog writes an entry to the relay log, together with its evidence event.
func (e *env) appendLog(ctx context.Context, op string, entry any) error {
	at := e.Now().UTC()
	return store.Record(ctx, e.Store, func(tx store.Tx) error {
		return errors.Join(store.AppendLog(tx, at, op, entry), e.addEvidence(tx, at, entry))
	})
}

// addEvidence stores the event for the log entry of a backup or a drill, if evidence is on.
func (e *env) addEvidence(tx store.Tx, at time.Time, entry any) error {
	if !e.Evidence {
		return nil
	}
	var kind string
	var facts map[string]any
	switch r := entry.(type) {
	case backupLogEntry:
		kind = evidence.RelayBackup
		facts = map[string]any{"sha256": r.SHA256, "bytes": r.Bytes, "items": r.Items, "enrolments": r.Enrolments, "epoch": r.Epoch, "encrypted": r.Encrypted, "asked_by": r.AskedBy}
	case drillLogEntry:
		kind = evidence.RelayDrill
		facts = map[string]any{"passed": r.Passed, "checks": len(r.Checks), "source": r.Source, "asked_by": r.AskedBy}
	default:
		return nil
	}
	in, err := tx.Info()
	if err != nil {
		return err
	}
	event, err := embedded.NewRelayEvent(in.RelayKey, kind, at.Truncate(time.Millisecond), facts)
	if err != nil {
		return err
	}
	return tx.AddEvidence(event)
}

// logPrune records the backups that a prune has removed, if there are any.
func (e *env) logPrune(ctx context.Context, done []backup.Decision, actor, reason string) error {
	if len(backup.RemovedPaths(done)) == 0 {
		return nil
	}
	return e.appendLog(ctx, opPrune, pruneLogEntry(done, actor, reason))
}

const opPrune = "backup-prune"

func pruneLogEntry(done []backup.Decision, actor, reason string) map[string]any {
	removed := backup.RemovedPaths(done)
	return map[string]any{"v": 1, "type": "relay-backup-prune", "actor": actor, "reason": reason, "removed": removed, "kept": len(done) - len(removed)}
}
