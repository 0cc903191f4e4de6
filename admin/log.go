package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/logtext"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store"
)

// LogReader has the reads that concern the relay log.
type LogReader interface {
	// Log returns relay log entries, newest first. It stops early once their contents
	// exceed MaxLogBytes, so only an empty result marks the end. See admin.LogPage.
	Log(ctx context.Context, f LogFilter) ([]LogEntry, error)
}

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
	// has had it, and an unknown name is errkind.ErrNotFound.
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

// LogBatch is how many entries are read from the store at a time. It is small because one
// entry may list 500 items.
const LogBatch = 50

// Summary returns the entry's actor and a description of it. Both are untrusted text.
func (e LogEntry) Summary() (by, text string) { return logtext.Summarise(e.Receipt) }

// LogPage returns entries of the log, and whether older ones follow.
func LogPage(ctx context.Context, svc API, f LogFilter) (list []LogEntry, more bool, err error) {
	if list, err = svc.Log(ctx, f); err != nil || len(list) == 0 {
		return list, false, err
	}
	f.Before, f.Limit = list[len(list)-1].ID, 1
	older, err := svc.Log(ctx, f)
	return list, len(older) > 0, err
}

// LogGaps returns the periods for which the relay log may lack entries, oldest first. It omits those
// outside f.Since and f.Until. They follow from the log's own entries, so every backup preserves them.
func LogGaps(ctx context.Context, svc API, f LogFilter) ([]restore.LogGap, error) {
	gaps, err := readGaps(ctx, svc)
	if err != nil {
		return nil, fmt.Errorf("check the log for gaps: %w", err)
	}
	return slices.DeleteFunc(joinGaps(gaps), func(g restore.LogGap) bool {
		tooLate := !f.Until.IsZero() && !g.From.Before(f.Until)
		return tooLate || !g.Until.After(f.Since)
	}), nil
}

func readGaps(ctx context.Context, svc API) (gaps []restore.LogGap, err error) {
	restores, err := entriesOfKind(ctx, svc, "restore")
	if err != nil {
		return nil, err
	}
	merges, err := entriesOfKind(ctx, svc, "merge")
	if err != nil {
		return nil, err
	}
	entries := slices.Concat(restores, merges)
	slices.SortFunc(entries, func(a, b LogEntry) int { return cmp.Compare(a.ID, b.ID) })
	for _, entry := range entries {
		if entry.Op == "restore" {
			gaps = applyRestore(gaps, entry)
			continue
		}
		gap, err := gapBeforeMerge(ctx, svc, entry)
		if err != nil {
			return nil, err
		}
		gaps = append(gaps, gap)
	}
	return gaps, nil
}

func entriesOfKind(ctx context.Context, svc API, op string) (entries []LogEntry, err error) {
	f := LogFilter{Op: op, Limit: store.LogKeep}
	for more := true; more && len(entries) < store.LogKeep; {
		var page []LogEntry
		if page, more, err = LogPage(ctx, svc, f); err != nil {
			return nil, err
		}
		if entries = append(entries, page...); more {
			f.Before = page[len(page)-1].ID
		}
	}
	return entries, nil
}

// applyRestore adds a restore's gap to the earlier ones. A backup that was taken during one of
// those has brought back its entries up to that time.
func applyRestore(gaps []restore.LogGap, entry LogEntry) []restore.LogGap {
	var r restore.Receipt
	if json.Unmarshal(entry.Receipt, &r) != nil { // an imported entry may have another form
		return gaps
	}
	gap, missing := r.MissingLog()
	hadBackup := !missing || !gap.From.IsZero()
	for i := range gaps {
		if hadBackup && gaps[i].Contains(r.TakenAt) {
			gaps[i].From = r.TakenAt
		}
	}
	if missing {
		gaps = append(gaps, gap)
	}
	return gaps
}

// opsBeforeMerge are the kinds of entry that a store which has gone back in time may get before
// the bucket's record is merged into it.
var opsBeforeMerge = []string{"start", "stop", "crash", "rotate-epoch", "clock-jump", "clock-settled", "condition-begin", "condition-end", "sweep", "sweep-held"}

// gapBeforeMerge returns the gap of a store that went back in time without a restore, as after a
// snapshot of its volume was put back. The snapshot's time is unknown, so it begins after the last entry
// that the snapshot must have had.
func gapBeforeMerge(ctx context.Context, svc API, merge LogEntry) (restore.LogGap, error) {
	earlier, err := svc.Log(ctx, LogFilter{Before: merge.ID, Limit: LogBatch})
	gap := restore.LogGap{Until: merge.At}
	for _, e := range earlier {
		if !slices.Contains(opsBeforeMerge, e.Op) {
			gap.From = e.At.Add(time.Millisecond)
			return gap, err
		}
	}
	if len(earlier) == LogBatch {
		gap.From = earlier[LogBatch-1].At
	}
	return gap, err
}

// joinGaps sorts gaps, drops the empty ones, and joins those that overlap.
func joinGaps(gaps []restore.LogGap) (joined []restore.LogGap) {
	slices.SortFunc(gaps, func(a, b restore.LogGap) int { return a.From.Compare(b.From) })
	for _, g := range gaps {
		switch last := len(joined) - 1; {
		case !g.From.Before(g.Until):
		case last < 0 || g.From.After(joined[last].Until):
			joined = append(joined, g)
		case g.Until.After(joined[last].Until):
			joined[last].Until = g.Until
		}
	}
	return joined
}
