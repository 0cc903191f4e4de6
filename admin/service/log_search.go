package service

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Log implements [admin.API]. A filter searches the whole log, so a short result is complete.
// The cost is bounded because the log keeps only store.LogKeep entries of each kind.
func (l *Local) Log(ctx context.Context, f admin.LogFilter) ([]admin.LogEntry, error) {
	if err := validateLogFilter(f); err != nil {
		return nil, err
	}
	entries := []admin.LogEntry{}
	err := l.view(ctx, func(snap *snapshot) error {
		hosts, err := snap.findHostSet(ctx, f.Host)
		if err != nil {
			return err
		}
		size := 0
		return snap.scanLog(ctx, f, func(o store.Op) bool {
			if matchesLogEntry(f, o) && hosts.occursIn(o.Receipt) {
				entries = append(entries, admin.LogEntry{ID: o.ID, At: o.At, Op: o.Op, Receipt: o.Receipt})
				size += len(o.Receipt)
			}
			return len(entries) < f.Limit && size <= admin.MaxLogBytes
		})
	})
	return entries, err
}

func validateLogFilter(f admin.LogFilter) error {
	if err := checkLimit(f.Limit); err != nil {
		return err
	}
	if err := checkText("op", f.Op); err != nil {
		return err
	}
	if err := checkText("text", f.Text); err != nil {
		return err
	}
	return checkText("actor", f.Actor)
}

// scanLog calls each for the entries of kind f.Op between f.Before and f.After, newest
// first, until it returns false. f.Limit only sizes the first read.
func (snap *snapshot) scanLog(ctx context.Context, f admin.LogFilter, each func(store.Op) bool) error {
	for n := min(f.Limit, admin.LogBatch); ; n = admin.LogBatch {
		batch, err := snap.Log(f.Op, f.Before, n)
		if err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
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

// matchesLogEntry applies the times, the text and the actor. An old entry does not end a
// search, because times need not follow IDs when the clock jumps.
func matchesLogEntry(f admin.LogFilter, o store.Op) bool {
	tooLate := !f.Until.IsZero() && !o.At.Before(f.Until)
	if o.At.Before(f.Since) || tooLate {
		return false
	}
	if text := strings.ToLower(f.Text); !strings.Contains(o.Op, text) && !bytes.Contains(bytes.ToLower(o.Receipt), []byte(text)) {
		return false
	}
	if f.Actor == "" {
		return true
	}
	var entry struct {
		Actor   string `json:"actor"`
		AskedBy string `json:"asked_by"`
	}
	return json.Unmarshal(o.Receipt, &entry) == nil && matchesActor(cmp.Or(entry.Actor, entry.AskedBy), f.Actor)
}

// matchesActor reports whether want is a part of an actor such as "token:oncall
// tcp:192.0.2.7 cli:oncall". A token or an SSH user counts only at the start, since the caller
// chooses the end.
func matchesActor(actor, want string) bool {
	actor, want = strings.ToLower(actor)+" ", strings.ToLower(strings.TrimSpace(want))+" "
	if strings.HasPrefix(want, "token:") || strings.HasPrefix(want, admin.SSHActor) {
		return strings.HasPrefix(actor, want)
	}
	return strings.Contains(" "+actor, " "+want) || strings.Contains(actor, ":"+want)
}

func checkLimit(n int) error {
	if n < 1 || n > admin.MaxLog {
		return fmt.Errorf("%w: limit must be 1 to %d", errkind.ErrBadRequest, admin.MaxLog)
	}
	return nil
}
