package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store"
)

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
