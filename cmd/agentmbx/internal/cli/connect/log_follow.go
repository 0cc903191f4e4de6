package connect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/store"
)

const logPollInterval = 500 * time.Millisecond

// followLog prints the last f.Limit entries, oldest first, and then new ones until ctx
// ends. It waits for a relay that is not running, and never locks the store.
func (t *Target) followLog(ctx context.Context, e cmdutil.Streams, f admin.LogFilter, asJSON bool) error {
	c, err := t.remoteClient()
	if err != nil {
		return err
	}
	if c != nil {
		return pollLog(ctx, e, Relay{Service: c, Where: c.Location()}, f, asJSON)
	}
	s, err := t.readChecked(t.Settings.ReadLocation, CheckFolder)
	if err != nil {
		return err
	}
	if !storage.Locate(s).Shared() {
		return pollLog(ctx, e, Relay{Service: api.At(s.StoreDir), Where: s.StoreDir}, f, asJSON)
	}
	// The database outlives any replica.
	return daemon.WithStore(ctx, e, s, func(local *service.Local) error { return pollLog(ctx, e, Relay{Service: local}, f, asJSON) })
}

func pollLog(ctx context.Context, e cmdutil.Streams, r Relay, f admin.LogFilter, asJSON bool) error {
	tail := logTail{svc: r.Service, filter: f}
	tick := time.NewTicker(logPollInterval)
	defer tick.Stop()
	for waiting := false; ; {
		entries, err := tail.nextEntries(ctx)
		noDatabase := errors.Is(err, store.ErrUnavailable)
		stopped := noDatabase || errors.Is(err, api.ErrNotRunning)
		isUnreachable := stopped && isRemote(r.Service) && !api.Unsent(err) // the relay may well be running
		errorExplainsWait := noDatabase || isUnreachable
		switch {
		case ctx.Err() != nil:
			return nil
		case errorExplainsWait && !waiting:
			e.Advise("waiting: " + cmdutil.Printable(err.Error()))
		case stopped && !waiting:
			fmt.Fprintf(e.Err, "waiting for the relay at %s to start\n", cmdutil.Printable(r.Where))
		case err != nil && !stopped:
			return classify.Admin(err)
		}
		waiting = stopped
		for _, entry := range entries {
			if err := printLogEntry(e.Out, entry, asJSON); err != nil {
				return err
			}
		}
		noteGaps(e, tail.takeGaps())
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

func printLogEntry(out io.Writer, l admin.LogEntry, asJSON bool) error {
	if !asJSON {
		return cmdutil.PrintLines(out, strings.Join(logCells(l), "  "))
	}
	return cmdutil.PrintJSONLine(out, l)
}

// logTail reads each entry of a growing log once.
type logTail struct {
	svc     admin.API
	filter  admin.LogFilter
	started bool
	last    admin.LogEntry // newest entry at the previous call, even if filtered out

	gaps    []restore.LogGap // of the log, as last read
	newGaps []restore.LogGap // those that takeGaps has not returned
}

// nextEntries returns the matching entries since its last successful call, oldest first.
func (t *logTail) nextEntries(ctx context.Context) (entries []admin.LogEntry, err error) {
	newest, err := t.svc.Log(ctx, admin.LogFilter{Limit: 1})
	if err != nil {
		return nil, err
	}
	newest = append(newest, admin.LogEntry{}) // for an empty log
	t.filter.Before = newest[0].ID + 1
	if t.started {
		entries, err = workflow.LogSince(ctx, t.svc, t.filter, t.last)
	} else {
		entries, err = t.firstEntries(ctx)
	}
	if err != nil {
		return nil, err
	}
	if !t.started || !newest[0].At.Equal(t.last.At) {
		if err := t.readGaps(ctx); err != nil {
			return nil, err
		}
	}
	t.started, t.last = true, newest[0]
	slices.Reverse(entries)
	return entries, nil
}

func (t *logTail) readGaps(ctx context.Context) error {
	gaps, err := admin.LogGaps(ctx, t.svc, t.filter)
	if err != nil {
		return err
	}
	for _, g := range gaps {
		if !slices.ContainsFunc(t.gaps, func(known restore.LogGap) bool { return known.Until.Equal(g.Until) }) {
			t.newGaps = append(t.newGaps, g)
		}
	}
	t.gaps = gaps
	return nil
}

// takeGaps returns the gaps that have appeared since its last call.
func (t *logTail) takeGaps() (gaps []restore.LogGap) {
	gaps, t.newGaps = t.newGaps, nil
	return gaps
}

// firstEntries checks the filter's kind, and returns as many entries as its limit, newest first.
func (t *logTail) firstEntries(ctx context.Context) (entries []admin.LogEntry, err error) {
	f := t.filter
	if f.Op, err = logOp(ctx, t.svc, f.Op); err != nil {
		return nil, err
	}
	t.filter.Op = f.Op
	for more := true; more && f.Limit > 0; {
		var page []admin.LogEntry
		if page, more, err = admin.LogPage(ctx, t.svc, f); err != nil {
			return nil, err
		}
		entries, f.Limit = append(entries, page...), f.Limit-len(page)
		if more {
			f.Before = page[len(page)-1].ID
		}
	}
	return entries, nil
}
