package workflow

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/admin"
)

// LogSince returns the entries that match f and follow last, newest first. If a restore has
// renumbered the log, it goes by their times instead of their IDs.
func LogSince(ctx context.Context, svc admin.API, f admin.LogFilter, last admin.LogEntry) (entries []admin.LogEntry, err error) {
	found, err := svc.Log(ctx, admin.LogFilter{Before: last.ID + 1, Limit: 1})
	if err != nil {
		return nil, err
	}
	if len(found) > 0 && found[0].ID == last.ID && found[0].At.Equal(last.At) && found[0].Op == last.Op {
		f.After = last.ID
	} else if !last.At.IsZero() && !f.Since.After(last.At) {
		f.Since = last.At.Add(time.Millisecond)
	}
	if f.Before == f.After+1 || !f.Until.IsZero() && !f.Since.Before(f.Until) { // an empty range
		return nil, nil
	}
	f.Limit = admin.MaxLog
	for more := true; more; {
		var page []admin.LogEntry
		if page, more, err = admin.LogPage(ctx, svc, f); err != nil {
			return nil, err
		}
		if entries = append(entries, page...); more {
			f.Before = page[len(page)-1].ID
		}
	}
	return entries, nil
}
