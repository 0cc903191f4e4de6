package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/alerting"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Courier is the dispatcher that sends alerts; see package relay/delivery. It must be safe
// for concurrent use.
type Courier interface {
	// Due reports whether Pass has work at the given time.
	Due(r store.Reader, at time.Time) (bool, error)
	// Pass creates alert deliveries and sends those that are due. It returns within minutes,
	// leaving the rest for the next call. A failed delivery is not an error.
	Pass(ctx context.Context) (detail string, err error)
	// AddTest queues a test message. It returns delivery.ErrNoChannel for an unknown channel.
	AddTest(tx store.Tx, channel, actor string) (store.Delivery, error)
	// Knows returns delivery.ErrNoChannel if the channel is not configured.
	Knows(channel string) error
}

// Kinds of alert that this package raises.
const (
	alertBackupFailed  = "backup-failed"
	alertBackupOverdue = "backup-overdue"
	alertDrillFailed   = "drill-failed"
	alertDrillOverdue  = "drill-overdue"
	alertSweepStopped  = "sweep-stopped"
	alertDiskLow       = "disk-low"
	alertStoreFull     = "store-full"
	alertMaintenance   = "maintenance"
	alertCertificate   = "certificate"
	alertQueueFull     = "queue-full"
	alertStoreDamaged  = "store-damaged"
	alertItemDamaged   = "item-damaged"
	alertKeyMismatch   = "key-mismatch"
	alertEpoch         = "epoch-rotated"
	alertDenyList      = "deny-list"
	alertQuarantine    = "quarantine-growing"
	alertCrashed       = "crashed"
	alertPending       = "enrolment-pending"
	alertSummary       = "summary"
)

// Alarm is a [relay.Observer] that stores an alert when the epoch is rotated, an item
// is found damaged or a deny list is applied.
type Alarm struct{}

var _ relay.Observer = Alarm{}

// Observe implements [relay.Observer].
func (Alarm) Observe(tx store.Tx, e relay.Effect) error {
	switch e.Kind {
	case relay.EpochRotated:
		if e.Actor != relay.ActorStart { // a start cannot distinguish a copied store from a long downtime
			if err := delivery.Copied(tx, e.At); err != nil {
				return err
			}
		}
		why := ""
		if e.Reason != "" {
			why = ": " + e.Reason
		}
		return tx.AddAlert(store.Alert{At: e.At, Kind: alertEpoch,
			Text: fmt.Sprintf("the store has a new epoch, %s, set by %s%s; hosts will resend unconfirmed mail", e.Epoch, e.Actor, why)})
	case relay.Damaged:
		return tx.AddAlert(store.Alert{At: e.At, Kind: alertItemDamaged,
			Text: fmt.Sprintf("item %d for host %s is damaged on disk and was quarantined; check the disk, and see agentmbx relay admin quarantine", e.Seq, e.Host.Fingerprint())})
	case relay.DenyListed:
		how := "pushed"
		if e.Actor == relay.SourceIssuerList {
			how = "pulled"
		}
		return tx.AddAlert(store.Alert{At: e.At, Kind: alertDenyList, Subject: e.Actor,
			Text: fmt.Sprintf("the accounts issuer's deny list was applied (%s): %d entries are new; see: agentmbx relay admin deny", how, e.Count)})
	}
	return nil
}

// servingState names the state row that exists while a relay serves the store.
const servingState = "serving"

// servingRecord is the value of the servingState row.
type servingRecord struct {
	Since   time.Time `json:"since"`
	Version string    `json:"version"`
}

// Started records that the relay is serving. It stores an alert if the previous relay did
// not stop cleanly. In a shared store it registers this replica until Stopped or Close, and
// the leader raises that alert.
func (l *Local) Started(ctx context.Context) error {
	l.serving.Store(true) // a request may arrive before RunJobs begins
	l.backups.RecordEncryption(ctx)
	if l.store.Shared != nil {
		if l.o.Offsite == nil && l.o.BackupSchedule != "" {
			l.log.Warn("each backup stays in the folder of the replica that takes it; set MBX_BACKUP_URL to keep backups in a bucket")
		}
		return l.replicas.elector.Join(ctx)
	}
	now := l.storeTime()
	return l.store.Update(ctx, func(tx store.Tx) error {
		text, err := describeCrash(tx)
		if err != nil {
			return err
		}
		if text != "" {
			if err := tx.AddAlert(store.Alert{At: now, Kind: alertCrashed, Text: text}); err != nil {
				return err
			}
		}
		return storeio.SetStateJSON(tx, servingState, servingRecord{Since: now, Version: l.o.Version})
	})
}

// Stopped records a clean shutdown and the rejections and stats since the last heartbeat.
func (l *Local) Stopped(ctx context.Context) error {
	if l.store.Shared != nil { // last, since the store may be replaced once it has no replicas
		return errors.Join(l.o.Relay.Beat(ctx), l.o.Relay.RecordStats(ctx), l.replicas.elector.Leave(ctx))
	}
	err := l.store.Update(ctx, func(tx store.Tx) error { return tx.SetState(servingState, nil) })
	return errors.Join(err, l.o.Relay.Beat(ctx), l.o.Relay.RecordStats(ctx))
}

// TellOtherKey stores an alert that a start was refused because of a wrong key. It is sent
// when a relay next serves the store.
func TellOtherKey(ctx context.Context, st jobs.Store, given, own wire.PublicKey, now time.Time) error {
	now = storeio.Time(now)
	return st.Update(ctx, func(tx store.Tx) error {
		return alerting.RaiseIn(tx, now, alerting.Known(alerting.Condition{Kind: alertKeyMismatch, Subject: given.Fingerprint(),
			Text: fmt.Sprintf("a start at %s was refused: it used the relay key %s, but the store belongs to %s; the relay is now running with the correct key",
				wire.FormatTime(now), given.Fingerprint(), own.Fingerprint())}))
	})
}

// describeCrash returns the alert text for a previous relay process that did not stop
// cleanly, or "" if it did.
func describeCrash(r store.Reader) (string, error) {
	was, err := storeio.StateJSON[*servingRecord](r, servingState)
	if was == nil {
		return "", err
	}
	// Backups are taken while a relay is serving, so a restored store has the row even
	// though nothing crashed.
	if last, err := r.Log("restore", 0, 1); err != nil || len(last) > 0 && last[0].At.After(was.Since) {
		return "", err
	}
	text := fmt.Sprintf("the relay that started at %s (%s) did not stop cleanly: it crashed, failed or was killed", wire.FormatTime(was.Since), was.Version)
	beat, err := r.LastRun(JobHeartbeat, store.OutcomeOK)
	if err == nil && beat.StartedAt.After(was.Since) {
		text += " at " + wire.FormatTime(beat.StartedAt) + " or soon after"
	} else if err != nil && !errors.Is(err, store.ErrNotFound) {
		return "", err
	}
	return text + "; the relay is running again; check its log for the cause", nil
}
