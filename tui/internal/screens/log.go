package screens

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// logRow is an entry of the relay log without its JSON, which can be large.
type logRow struct {
	id              int64
	at              time.Time
	op, by, summary string
	began           *admin.Condition // the ID, subject and replica of the condition that began; may be nil
}

// maxLogText limits the bytes of a row's actor and summary.
const maxLogText = 1000

func newLogRow(entry admin.LogEntry) logRow {
	by, summary := entry.Summary()
	cut := func(text string) string { return strings.Clone(wire.TruncateUTF16(text, maxLogText)) }
	row := logRow{id: entry.ID, at: entry.At, op: entry.Op, by: cut(by), summary: cut(summary)}
	var c admin.Condition
	if entry.Op == "condition-begin" && json.Unmarshal(entry.Receipt, &c) == nil { // a malformed entry has no next step
		row.began = &admin.Condition{ID: c.ID, Subject: c.Subject, Replica: c.Replica}
	}
	return row
}

func (r logRow) hasNextStep() bool { return r.began != nil }

func (r logRow) openNextStep(e kit.Env) kit.Effect { return openActive(e, r.began.SameAs) }

// key identifies an entry even after a restore has renumbered the log.
func (r logRow) key() string { return fmt.Sprint(r.id, " ", r.at.UnixMilli(), " ", r.op) }

// newLog lists the relay log, newest first.
func newLog() kit.Screen {
	return kit.NewList(kit.ListSpec[logRow]{
		Title: "Log", Caption: "newest first", Empty: "the log is empty", WrapLast: true, ID: logRow.key, Row: func(e kit.Env, r logRow) widget.Row { return r.tableRow(e) },
		Open: newLogEntry, Follows: true, Summary: logGaps,
		Columns: []widget.Column{{Title: "TIME (UTC)"}, {Title: "KIND"}, {Title: "BY", Drop: 1, IsActor: true}, {Title: "SUMMARY", IsText: true}},
		Grammar: kit.Grammar{Fields: []string{"since", "until", "actor", "host", "kind"}}, SearchesTerms: true,
		KindOf: func(r logRow) string { return r.op },
		Fetch: func(e kit.Env, q kit.Query) kit.Fetch[logRow] {
			f := admin.LogFilter{Op: strings.ToLower(q.Kind), Actor: q.Actor, Host: q.Host, Since: q.Since, Until: q.Until}
			return kit.Convert(kit.Matching(fetchLog(e.Service, f), q, func(entry admin.LogEntry) []string {
				return append(newLogRow(entry).tableRow(e).Cells, string(entry.Receipt))
			}), newLogRow)
		},
		Version: func(ctx context.Context, e kit.Env) (string, error) { return newestLogEntry(ctx, e.Service, "") },
		Actions: []kit.Action[logRow]{
			{Key: keyNextStep, Applies: logRow.hasNextStep, Run: func(e kit.Env, r logRow) kit.Effect { return r.openNextStep(e) }},
			{Key: kit.KeyCopy, Rare: true, Run: copyLogEntry},
		},
	}, "")
}

// logGaps names the periods that the log lacks.
func logGaps(ctx context.Context, e kit.Env) (describe.Facts, error) {
	gaps, err := admin.LogGaps(ctx, e.Service, admin.LogFilter{})
	return kit.Map(describe.LogGaps(gaps), func(line string) describe.Fact {
		return describe.Fact{Value: line, Severity: health.Warning}
	}), err
}

// newestLogEntry returns the key of the newest entry of a kind or, with "", of any kind. It returns
// "" if there is none.
func newestLogEntry(ctx context.Context, svc admin.API, op string) (string, error) {
	newest, err := svc.Log(ctx, admin.LogFilter{Op: op, Limit: 1})
	return cmp.Or(kit.Map(newest, func(entry admin.LogEntry) string { return newLogRow(entry).key() })...), err
}

// Below wideLogWidth columns, times have no year, which leaves more for the summary.
const wideLogWidth = 100

func (r logRow) tableRow(e kit.Env) widget.Row {
	at := display.Time(r.at)
	if e.Width < wideLogWidth {
		at = r.at.UTC().Format("01-02 15:04:05")
	}
	return widget.Row{Alarm: r.op == "crash" || r.op == "condition-begin", Cells: []string{at, r.op, r.by, r.summary}}
}

// fetchLog lists the entries that match f. Its cursor is the ID of the last one.
func fetchLog(svc admin.API, f admin.LogFilter) kit.Fetch[admin.LogEntry] {
	return func(ctx context.Context, p admin.Paging) (page admin.Page[admin.LogEntry], err error) {
		f.Before, _ = strconv.ParseInt(p.After, 10, 64) // an empty cursor gives 0
		f.Limit = p.Limit
		entries, more, err := admin.LogPage(ctx, svc, f)
		if page.Items = entries; more && len(entries) > 0 {
			page.Next = strconv.FormatInt(entries[len(entries)-1].ID, 10)
		}
		return page, err
	}
}

// entry fetches the whole entry.
func (r logRow) entry(ctx context.Context, e kit.Env) (admin.LogEntry, error) {
	found, err := e.Service.Log(ctx, admin.LogFilter{Before: r.id + 1, Limit: 1})
	if err != nil {
		return admin.LogEntry{}, err
	}
	if len(found) == 0 || newLogRow(found[0]).key() != r.key() {
		return admin.LogEntry{}, fmt.Errorf("%w: the entry is no longer in the log", errkind.ErrNotFound)
	}
	return found[0], nil
}

func entryJSON(entry admin.LogEntry) string { return strings.Join(prettyJSON(entry.Receipt), "\n") }

func copyLogEntry(e kit.Env, r logRow) kit.Effect {
	return kit.Later(func(ctx context.Context) (kit.Effect, error) {
		entry, err := r.entry(ctx, e)
		return kit.Effect{Copy: entryJSON(entry)}, err
	})
}

// newLogEntry shows one log entry in full.
func newLogEntry(r logRow) kit.Screen {
	return kit.NewDetail(kit.DetailSpec[admin.LogEntry]{
		Title: fmt.Sprint("entry ", r.id),
		Actions: []kit.Action[admin.LogEntry]{
			{Key: keyNextStep, Applies: func(admin.LogEntry) bool { return r.hasNextStep() }, Run: func(e kit.Env, _ admin.LogEntry) kit.Effect { return r.openNextStep(e) }},
			kit.Copy(entryJSON),
		},
		Fetch: func(ctx context.Context, e kit.Env, _ string) (admin.LogEntry, error) { return r.entry(ctx, e) },
		Lines: func(e kit.Env, d kit.Detail[admin.LogEntry]) []string {
			head := []string{fmt.Sprintf("%s  %s  entry %d", display.Time(r.at), r.op, r.id), r.summary, ""}
			return widget.WrapLines(append(head, prettyJSON(d.Value.Receipt)...), e.Width)
		},
	})
}
