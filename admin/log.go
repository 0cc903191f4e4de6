package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/logtext"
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

// Summary returns the entry's actor and a description of it. Both are untrusted text.
func (e LogEntry) Summary() (by, text string) { return logtext.Summarise(e.Receipt) }

// Log implements [Service]. A filter searches the whole log, so a short result is complete.
// The cost is bounded because the log keeps only store.LogKeep entries of each kind.
func (l *Local) Log(ctx context.Context, f LogFilter) ([]LogEntry, error) {
	if err := cmp.Or(checkLimit(f.Limit), checkText("op", f.Op), checkText("text", f.Text), checkText("actor", f.Actor)); err != nil {
		return nil, err
	}
	entries := []LogEntry{}
	err := l.view(ctx, func(v *snapshot) error {
		hosts, err := v.findHostSet(ctx, f.Host)
		if err != nil {
			return err
		}
		size := 0
		return v.scanLog(ctx, f, func(o store.Op) bool {
			if f.matchesEntry(o) && hosts.occursIn(o.Receipt) {
				entries = append(entries, LogEntry{ID: o.ID, At: o.At, Op: o.Op, Receipt: o.Receipt})
				size += len(o.Receipt)
			}
			return len(entries) < f.Limit && size <= MaxLogBytes
		})
	})
	return entries, err
}

// scanLog calls each for the entries of kind f.Op between f.Before and f.After, newest
// first, until it returns false. f.Limit only sizes the first read.
func (v *snapshot) scanLog(ctx context.Context, f LogFilter, each func(store.Op) bool) error {
	for n := min(f.Limit, logBatch); ; n = logBatch {
		batch, err := v.Log(f.Op, f.Before, n)
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		for _, o := range batch {
			if o.ID <= f.After || !each(o) {
				return nil
			}
		}
		if len(batch) < n {
			return nil
		}
		f.Before = batch[n-1].ID
	}
}

// matchesEntry applies the times, the text and the actor. An old entry does not end a
// search, because times need not follow IDs when the clock jumps.
func (f LogFilter) matchesEntry(o store.Op) bool {
	if o.At.Before(f.Since) || !f.Until.IsZero() && !o.At.Before(f.Until) {
		return false
	}
	if text := strings.ToLower(f.Text); !strings.Contains(o.Op, text) && !bytes.Contains(bytes.ToLower(o.Receipt), []byte(text)) {
		return false
	}
	var entry struct {
		Actor   string `json:"actor"`
		AskedBy string `json:"asked_by"`
	}
	return f.Actor == "" || json.Unmarshal(o.Receipt, &entry) == nil && matchesActor(cmp.Or(entry.Actor, entry.AskedBy), f.Actor)
}

// matchesActor reports whether want is a part of an actor such as "token:oncall
// tcp:192.0.2.7 cli:oncall". A token counts only at the start, since the caller chooses the end.
func matchesActor(actor, want string) bool {
	actor, want = strings.ToLower(actor)+" ", strings.ToLower(strings.TrimSpace(want))+" "
	if strings.HasPrefix(want, "token:") {
		return strings.HasPrefix(actor, want)
	}
	return strings.Contains(" "+actor, " "+want) || strings.Contains(actor, ":"+want)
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
