package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/logtext"
	"github.com/agentmbx/agentmbx/relay/store"
)

// LogFilter selects entries of the relay log.
type LogFilter struct {
	Op     string `json:"op,omitempty"`     // a kind of entry, or "" for all
	Text   string `json:"text,omitempty"`   // part of the op or the entry's JSON, in any case
	Before int64  `json:"before,omitempty"` // only entries with a lower ID; 0 for all
	Limit  int    `json:"limit,omitempty"`  // 1 to MaxLog

	After int64 `json:"after,omitempty"` // only entries with a higher ID
	// Since and Until select entries written at or after Since and before Until.
	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until,omitzero"`

	// Actor is a part of the actor, with or without its prefix: "oncall" or "cli:oncall".
	// "token:oncall" matches only a token that the relay verified.
	Actor string `json:"actor,omitempty"`
	// Host is a current or former name, fingerprint or key. A name selects every host that
	// has had it, and an unknown name is ErrNotFound.
	Host string `json:"host,omitempty"`
}

// MaxLog is the maximum number of log entries or runs that one call returns.
const MaxLog = 10_000

// LogEntry is an entry in the relay log. Receipt is its content.
type LogEntry struct {
	ID      int64           `json:"id"`
	At      time.Time       `json:"at"`
	Op      string          `json:"op"`
	Receipt json.RawMessage `json:"receipt"`
}

// MaxLogBytes is the total size of entries after which [API.Log] stops early.
const MaxLogBytes = 2 << 20

// logBatch is how many entries are read from the store at a time. It is small because one
// entry may list 500 items.
const logBatch = 50

// Summary returns the entry's actor and a description of it. Both are untrusted text.
func (e LogEntry) Summary() (by, text string) { return logtext.Summarise(e.Receipt) }

// Log implements [API]. A filter searches the whole log, so a short result is complete.
// The cost is bounded because the log keeps only store.LogKeep entries of each kind.
func (l *Local) Log(ctx context.Context, f LogFilter) ([]LogEntry, error) {
	if err := f.validate(); err != nil {
		return nil, err
	}
	entries := []LogEntry{}
	err := l.view(ctx, func(snap *snapshot) error {
		hosts, err := snap.findHostSet(ctx, f.Host)
		if err != nil {
			return err
		}
		size := 0
		return snap.scanLog(ctx, f, func(o store.Op) bool {
			if f.matchesEntry(o) && hosts.occursIn(o.Receipt) {
				entries = append(entries, LogEntry{ID: o.ID, At: o.At, Op: o.Op, Receipt: o.Receipt})
				size += len(o.Receipt)
			}
			return len(entries) < f.Limit && size <= MaxLogBytes
		})
	})
	return entries, err
}

func (f LogFilter) validate() error {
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
func (snap *snapshot) scanLog(ctx context.Context, f LogFilter, each func(store.Op) bool) error {
	for n := min(f.Limit, logBatch); ; n = logBatch {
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

// matchesEntry applies the times, the text and the actor. An old entry does not end a
// search, because times need not follow IDs when the clock jumps.
func (f LogFilter) matchesEntry(o store.Op) bool {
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
// tcp:192.0.2.7 cli:oncall". A token counts only at the start, since the caller chooses the end.
func matchesActor(actor, want string) bool {
	actor, want = strings.ToLower(actor)+" ", strings.ToLower(strings.TrimSpace(want))+" "
	if strings.HasPrefix(want, "token:") {
		return strings.HasPrefix(actor, want)
	}
	return strings.Contains(" "+actor, " "+want) || strings.Contains(actor, ":"+want)
}

// LogPage returns entries of the log, and whether older ones follow.
func LogPage(ctx context.Context, svc API, f LogFilter) (list []LogEntry, more bool, err error) {
	if list, err = svc.Log(ctx, f); err != nil || len(list) == 0 {
		return list, false, err
	}
	f.Before, f.Limit = list[len(list)-1].ID, 1
	older, err := svc.Log(ctx, f)
	return list, len(older) > 0, err
}

func checkLimit(n int) error {
	if n < 1 || n > MaxLog {
		return fmt.Errorf("%w: limit must be 1 to %d", ErrBadRequest, MaxLog)
	}
	return nil
}
