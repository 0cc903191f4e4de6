package service

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// logHeader begins the relay log entry of an admin action.
type logHeader struct {
	V    int    `json:"v"`
	Type string `json:"type"`
	At   string `json:"at"`
	admin.Action
}

func newLogHeader(op string, at time.Time, a admin.Action) logHeader {
	return logHeader{1, "relay-" + op, wire.FormatTime(at), a}
}

// errDryRun rolls back the transaction of a dry run.
var errDryRun = errors.New("dry run")

// applyLogged runs change in one transaction with the relay log entry that it returns. A
// dry run is the same transaction, rolled back.
func (l *Local) applyLogged(ctx context.Context, op string, a admin.Action, dryRun bool, change func(store.Tx, time.Time, logHeader) (entry any, err error)) error {
	now := l.now()
	err := l.o.Store.Update(ctx, func(tx store.Tx) error {
		entry, err := change(tx, now, newLogHeader(op, now, a))
		if err == nil {
			err = store.AppendLog(tx, now, op, entry)
		}
		if err == nil && dryRun {
			err = errDryRun
		}
		return err
	})
	if errors.Is(err, errDryRun) {
		return nil
	}
	return err
}

// appendLog writes an entry to the relay log for something that has already happened.
func (l *Local) appendLog(ctx context.Context, op string, entry any) error {
	at := l.o.Now().UTC()
	return store.Record(ctx, l.o.Store, func(tx store.Tx) error { return store.AppendLog(tx, at, op, entry) })
}

// Arguments of Action.validate.
const (
	reasonOptional = false
	reasonRequired = true
)
