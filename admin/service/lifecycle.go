package service

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// servingRecord is the value of the state.Serving row.
type servingRecord struct {
	Since   time.Time `json:"since"`
	Version string    `json:"version"`
}

// Started records that the relay is serving. It records a crash if the previous relay did
// not stop cleanly. In a shared store it registers this replica until Stopped or Close, and
// the leader records crashes.
func (l *Local) Started(ctx context.Context) error {
	l.serving.Store(true)                  // a request may arrive before RunJobs begins
	l.o.Relay.PinStore(time.Time{}, false) // a replica enrols no host until it has checked the store
	l.syncOrigin(ctx)
	l.syncAuthority(ctx)
	l.backups.RecordEncryption(ctx)
	if l.o.Store.IsShared() {
		if l.o.Offsite == nil && l.o.BackupSchedule != "" {
			l.log.Warn("each backup stays in the folder of the replica that takes it; set MBX_BACKUP_URL to keep backups in a bucket")
		}
		joined := l.replicas.elector.Join(ctx)
		return errors.Join(joined, l.o.Store.Update(ctx, func(tx store.Tx) error {
			if err := l.recordInheritance(tx); err != nil {
				return err
			}
			return l.logSelf(tx, "start")
		}))
	}
	l.resumeRestores(ctx)
	l.markLeftOutMail(ctx)
	now := l.now()
	return l.o.Store.Update(ctx, func(tx store.Tx) error {
		if err := l.recordInheritance(tx); err != nil {
			return err
		}
		text, err := describeCrash(tx)
		if err != nil {
			return err
		}
		if text != "" {
			if err := recordCrash(tx, now, l.o.ReplicaName, text); err != nil {
				return err
			}
		}
		if err := l.logSelf(tx, "start"); err != nil {
			return err
		}
		return store.SetStateJSON(tx, state.Serving, servingRecord{Since: now, Version: l.o.Version})
	})
}

// Stopped records a clean shutdown and the rejections and stats since the last heartbeat.
func (l *Local) Stopped(ctx context.Context) error {
	if l.o.Store.IsShared() { // last, since the store may be replaced once it has no replicas
		logged := l.o.Store.Update(ctx, func(tx store.Tx) error { return l.logSelf(tx, "stop") })
		return errors.Join(logged, l.o.Relay.WriteHeartbeat(ctx), l.o.Relay.RecordStats(ctx), l.replicas.elector.Leave(ctx))
	}
	err := l.o.Store.Update(ctx, func(tx store.Tx) error {
		return errors.Join(tx.SetState(state.Serving, nil), l.logSelf(tx, "stop"))
	})
	return errors.Join(err, l.o.Relay.WriteHeartbeat(ctx), l.o.Relay.RecordStats(ctx))
}

// hasStoppedCleanly reports whether the relay that last served the store shut down normally, and
// none has started since. Only a command that opened the store directly can find that, so it
// always returns false in a serving relay.
func (l *Local) hasStoppedCleanly(ctx context.Context) (bool, error) {
	if !l.o.Relay.IsDetached() {
		return false, nil
	}
	return store.View(ctx, l.o.Store, func(r store.Reader) (bool, error) {
		if l.o.Store.IsShared() { // a replica that crashed stays listed
			replicas, err := l.replicas.readReplicas(r)
			return len(replicas) == 0, err
		}
		crash, err := describeCrash(r)
		return crash == "", err
	})
}

// describeCrash returns the alert text for a previous relay process that did not stop
// cleanly, or "" if it did.
func describeCrash(r store.Reader) (string, error) {
	was, err := store.StateJSON[*servingRecord](r, state.Serving)
	if was == nil {
		return "", err
	}
	// Backups are taken while a relay is serving, so a restored store has the row even
	// though nothing crashed.
	restores, err := r.Log("restore", 0, 1)
	if err != nil {
		return "", err
	}
	if len(restores) > 0 && restores[0].At.After(was.Since) {
		return "", nil
	}
	text := fmt.Sprintf("the relay that started at %s (%s) did not stop cleanly: it crashed, failed or was killed", display.Time(was.Since), was.Version)
	beat, err := r.LastRun(admin.JobHeartbeat, store.OutcomeOK)
	if err == nil && beat.StartedAt.After(was.Since) {
		text += " at " + display.Time(beat.StartedAt) + " or soon after"
	} else if err != nil && !errors.Is(err, store.ErrNotFound) {
		return "", err
	}
	return text + "; the relay is running again; check its log for the cause", nil
}

// processLogEntry is the relay log entry for the start, stop or crash of a process.
type processLogEntry struct {
	logHeader
	Replica string `json:"replica"`
	Version string `json:"version,omitempty"`
}

// relayActor is the actor of the log entries that the relay writes about itself.
const relayActor = "relay"

func logProcess(tx store.Tx, op string, at time.Time, replica, version, reason string) error {
	return store.AppendLog(tx, at, op, processLogEntry{newLogHeader(op, at, admin.Action{Actor: relayActor, Reason: reason}), replica, version})
}

func (l *Local) logSelf(tx store.Tx, op string) error {
	return logProcess(tx, op, l.now(), l.o.ReplicaName, l.o.Version, "")
}

// recordCrash stores the alert and the log entry for a process that did not stop cleanly.
func recordCrash(tx store.Tx, at time.Time, replica, text string) error {
	if err := tx.AddAlert(store.Alert{At: at, Kind: alert.KindCrashed, Text: text}); err != nil {
		return err
	}
	return logProcess(tx, "crash", at, replica, "", text)
}

// ExitAlert returns the alert about an error that ends the relay. The caller sends it without the store.
func (l *Local) ExitAlert(err error) store.Alert {
	c := health.Exited.Because("", err.Error())
	return monitored{l}.signAlert(store.Alert{At: l.now(), Kind: c.Alert, Subject: c.ID, Text: c.Message()})
}
