package tui

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newTrace(p pane, id string) screen {
	return newDetailScreen(p, detailSpec[admin.Trace]{
		title: strings.TrimSuffix("Trace › "+id, " › "),
		fetch: func(ctx context.Context, _ string) (admin.Trace, error) {
			if id == "" {
				return admin.Trace{Diagnosis: "Press : and enter a message ID. To find the ID, run agentmbx sent on the sending host."}, nil
			}
			return p.svc.Trace(ctx, admin.TraceQuery{ID: id})
		},
		lines: traceLines,
		actions: []rowAction[admin.Trace]{{
			key: keys.Copy, applies: admin.Trace.Found, run: func(t admin.Trace) tea.Cmd { return copyText(t.ID) },
		}},
	})
}

// traceLines puts the diagnosis first, so that it is visible in a small window.
func traceLines(m detailScreen[admin.Trace], w, h int) []string {
	t := m.value
	lines := widget.Wrap(m.withContextFlag(t.Diagnosis), w, h)
	if !t.Found() {
		lines = append(lines, widget.WrapLines([]string{"", "To search without an ID, use any of these filters:", ":trace " + messageFilterHint}, w)...)
	}
	for _, it := range append(t.Targets[:len(t.Targets):len(t.Targets)], t.Receipts...) {
		list := []detailRow{{label: "target", text: targetText(it.Route)}, {label: "sender", text: hostText(it.Sender)}}
		if it.Recipient != "" {
			list = []detailRow{{label: "receipt", text: fmt.Sprintf("for %s, from %s to %s", it.Recipient, it.From(), it.To())}}
		}
		if !it.AcceptedAt.IsZero() {
			list = append(list, detailRow{label: "accepted", text: formatTimeAndAge(m.now, it.AcceptedAt)})
		}
		list = append(list, detailRow{label: "state", text: strings.TrimSuffix(it.State+": "+it.Detail, ": "), maxLines: 8, alarm: isUndeliverable(it)})
		lines = append(append(lines, ""), drawDetailRows(m.theme, list, w)...)
	}
	if t.Truncated {
		lines = append(lines, "", widget.Truncate("Some copies or receipts are not shown.", w))
	}
	return lines
}

func isUndeliverable(it admin.TracedItem) bool {
	return it.Dropped || it.State == admin.StateRejected || it.State == store.CopyHeld
}

func targetText(r admin.Route) string {
	if r.Target.Key.IsZero() {
		return r.To()
	}
	return hostText(r.Target)
}

func newRejections(p pane, filter string) screen {
	return newListScreen(p, listSpec[admin.Rejection]{
		title: "Rejections", caption: "rejected items, most recent first; counts include retries", empty: "no rejections", filter: filter,
		columns: []widget.Column{
			{Title: "SENDER", Width: 12}, {Title: "TARGET", Width: 12}, {Title: "COUNT", Width: 6, AlignRight: true},
			{Title: "LAST", Width: 6, AlignRight: true, Drop: 1}, {Title: "REASON"},
		},
		id: func(r admin.Rejection) string {
			return fmt.Sprint(r.Sender.Fingerprint, " ", cmp.Or(r.Target.Fingerprint, r.TargetName), " ", r.Kind, " ", r.Reason)
		},
		row: func(now time.Time, r admin.Rejection) widget.Row {
			return widget.Row{Cells: []string{r.From(), r.To(), display.Count(r.Count), formatAge(now, r.LastAt), r.Reason}}
		},
		fetch: func(ctx context.Context, paging admin.Paging) (admin.Page[admin.Rejection], error) {
			return p.svc.Rejections(ctx, admin.RejectionFilter{Paging: paging})
		},
		detail: func(now time.Time, r admin.Rejection) []detailRow {
			return []detailRow{
				{label: "sender", text: hostText(r.Sender)}, {label: "target", text: targetText(r.Route)},
				{label: "reason", text: r.Reason}, {label: "count", text: display.Count(r.Count)},
				{label: "first", text: formatTimeAndAge(now, r.FirstAt)}, {label: "last", text: formatTimeAndAge(now, r.LastAt)},
				{label: "last ID", text: cmp.Or(r.LastID, "-")},
			}
		},
		actions: []rowAction[admin.Rejection]{{
			key:     widget.Bind("trace last item", "t"),
			applies: func(r admin.Rejection) bool { return r.LastID != "" },
			run:     func(r admin.Rejection) tea.Cmd { return sendMsg(openMsg{open: newTrace, arg: r.LastID}) },
		}},
	})
}
