package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// MaxLogBytes is the total size of receipts after which [Service.Log] stops early.
const MaxLogBytes = 2 << 20

// logBatch is how many entries are read from the store at a time. It is small because one
// entry may list 500 items.
const logBatch = 50

// Log implements [Service].
func (l *Local) Log(ctx context.Context, f LogFilter) ([]LogEntry, error) {
	if err := cmp.Or(checkLimit(f.Limit), checkText("op", f.Op), checkText("text", f.Text)); err != nil {
		return nil, err
	}
	entries := []LogEntry{}
	text := []byte(strings.ToLower(f.Text))
	err := l.store.View(ctx, func(r store.Reader) error {
		size := 0
		for examined := 0; examined < MaxLook; {
			n := min(logBatch, MaxLook-examined)
			if f.Text == "" && f.Since.IsZero() && f.Until.IsZero() {
				n = min(n, f.Limit-len(entries))
			}
			lines, err := r.Log(f.Op, f.Before, n)
			if err != nil {
				return err
			}
			for _, o := range lines {
				if o.ID <= f.After {
					return nil
				}
				// Times need not follow ids, since clocks jump. The log's own bound limits this scan.
				if o.At.Before(f.Since) || !f.Until.IsZero() && !o.At.Before(f.Until) {
					continue
				}
				examined++
				if !bytes.Contains([]byte(o.Op), text) && !bytes.Contains(bytes.ToLower(o.Receipt), text) {
					continue
				}
				entries = append(entries, LogEntry{ID: o.ID, At: o.At, Op: o.Op, Receipt: o.Receipt})
				if size += len(o.Receipt); len(entries) == f.Limit || size > MaxLogBytes {
					return nil
				}
			}
			if len(lines) < n {
				return nil
			}
			f.Before = lines[n-1].ID
			if err := ctx.Err(); err != nil {
				return err
			}
		}
		return nil
	})
	return entries, err
}

// LogPage returns entries of the log, and whether older ones follow.
func LogPage(ctx context.Context, svc Service, f LogFilter) (list []LogEntry, more bool, err error) {
	if list, err = svc.Log(ctx, f); err != nil || len(list) == 0 {
		return list, false, err
	}
	f.Before, f.Limit = list[len(list)-1].ID, 1
	older, err := svc.Log(ctx, f)
	return list, len(older) > 0, err
}

// logHeader begins the relay log entry of an admin action.
type logHeader struct {
	V    int    `json:"v"`
	Type string `json:"type"`
	At   string `json:"at"`
	Action
}

func newLogHeader(op string, at time.Time, a Action) logHeader {
	return logHeader{1, "relay-" + op, wire.FormatTime(at), a}
}

// errDryRun rolls back the transaction of a dry run.
var errDryRun = errors.New("dry run")

// applyLogged runs change in one transaction with the relay log entry that it returns. A
// dry run is the same transaction, rolled back.
func (l *Local) applyLogged(ctx context.Context, op string, a Action, dryRun bool, change func(store.Tx, time.Time, logHeader) (entry any, err error)) error {
	now := l.storeTime()
	err := l.store.Update(ctx, func(tx store.Tx) error {
		entry, err := change(tx, now, newLogHeader(op, now, a))
		if err == nil {
			err = storeio.AppendLog(tx, now, op, entry)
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
	return storeio.Record(ctx, l.store, func(tx store.Tx) error { return storeio.AppendLog(tx, at, op, entry) })
}

// jobRequestLogEntry is the relay log entry for a run that the operator requested.
type jobRequestLogEntry struct {
	V       int             `json:"v"`
	Type    string          `json:"type"`
	At      string          `json:"at"`
	Actor   string          `json:"actor"`
	Job     string          `json:"job"`
	Args    json.RawMessage `json:"args,omitempty"`
	Run     int64           `json:"run"`
	Confirm bool            `json:"confirm,omitempty"`
}

// logJobRequest records in the relay log that the operator started a job.
func logJobRequest(tx store.Tx, r jobs.Run, q jobs.Request) error {
	return storeio.AppendLog(tx, r.StartedAt.UTC(), "run-job",
		jobRequestLogEntry{V: 1, Type: "relay-run-job", At: wire.FormatTime(r.StartedAt), Actor: q.By, Job: q.Job, Run: r.ID, Confirm: q.Confirm, Args: q.Args})
}
