package screens

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

var messageGrammar = kit.Grammar{Fields: []string{"from", "to", "since", "until"}}

// newTraceOrSearch lists the messages that match a filter, or else traces arg as an ID.
func newTraceOrSearch(arg string) kit.Screen {
	if messageGrammar.HasField(arg) {
		return newMessages(arg)
	}
	return newTrace(arg)
}

func newTrace(id string) kit.Screen {
	copier := kit.Copy(func(t admin.Trace) string { return t.ID })
	copier.Applies = admin.Trace.Found
	return kit.NewDetail(kit.DetailSpec[admin.Trace]{
		Title: kit.Join(" › ", "Trace", id), Actions: []kit.Action[admin.Trace]{copier},
		Lines: func(e kit.Env, d kit.Detail[admin.Trace]) []string { return traceLines(e, d.Value, id) },
		Fetch: func(ctx context.Context, e kit.Env, _ string) (admin.Trace, error) {
			if id == "" {
				return admin.Trace{Diagnosis: "Press : and enter a message ID. To find the ID, run agentmbx sent on the sending host."}, nil
			}
			return e.Service.Trace(ctx, admin.TraceQuery{ID: id})
		},
	})
}

// traceLines puts the diagnosis first, so that it is visible in a small window.
func traceLines(e kit.Env, t admin.Trace, asked string) []string {
	text := kit.NonEmpty(describe.CompletedID(t, asked), e.Suggest(t.Diagnosis))
	if !t.Found() {
		text = append(text, "", "To search without an ID, use any of these filters:", ":trace from:HOST to:HOST since:12h until:1h")
	}
	lines := widget.WrapLines(text, e.Width)
	for _, it := range slices.Concat(t.Targets, t.Receipts) {
		lines = append(append(lines, ""), e.DrawFacts(e.Describer().Traced(it))...)
	}
	if t.Truncated {
		lines = append(lines, "", widget.Truncate("Some copies or receipts are not shown.", e.Width))
	}
	return lines
}

func newMessages(filter string) kit.Screen {
	return kit.NewList(kit.ListSpec[admin.TracedItem]{
		Title: "Messages", Caption: "accepted and rejected messages, newest first", Empty: "no messages", Follows: true,
		Columns: []widget.Column{{Title: "AGE", AlignRight: true}, {Title: "SENDER", IsName: true}, {Title: "TARGET", IsName: true}, {Title: "STATE", Tone: stateTone},
			{Title: "ID", IsName: true, Min: 26, Drop: 1}},
		ID: func(it admin.TracedItem) string {
			return fmt.Sprintln(it.Sender.Key, it.Target.Key, it.To(), it.State == admin.StateRejected, it.ID)
		},
		Row: func(e kit.Env, it admin.TracedItem) widget.Row {
			at := it.AcceptedAt
			if at.IsZero() && it.Rejection != nil {
				at = it.Rejection.FirstAt
			}
			return widget.Row{Alarm: e.RowDescriber().Traced(it).IsCritical(), Cells: []string{e.Age(at), it.From(), it.To(), describe.CopyState(it.State), it.ID}}
		},
		Texts:   func(it admin.TracedItem) []string { return []string{it.State} }, // a filter may use the word in JSON
		Grammar: messageGrammar,
		Fetch: func(e kit.Env, q kit.Query) kit.Fetch[admin.TracedItem] {
			return func(ctx context.Context, p admin.Paging) (admin.Page[admin.TracedItem], error) {
				return e.Service.Messages(ctx, admin.MessageFilter{Paging: p, Sender: q.From, Target: q.To, Since: q.Since, Until: q.Until})
			}
		},
		Open:    func(it admin.TracedItem) kit.Screen { return newTrace(it.ID) },
		Actions: []kit.Action[admin.TracedItem]{kit.Copy(func(it admin.TracedItem) string { return it.ID })},
	}, filter)
}

func newRejections(filter string) kit.Screen {
	return kit.NewList(kit.ListSpec[admin.Rejection]{
		Title: "Rejections", Caption: "rejected items, most recent first; counts include retries", Empty: "no rejections", WrapLast: true,
		Columns: []widget.Column{
			{Title: "SENDER", IsName: true}, {Title: "TARGET", IsName: true}, {Title: "COUNT", AlignRight: true},
			{Title: "LAST", AlignRight: true, Drop: 1}, {Title: "REASON", IsText: true},
		},
		ID: func(r admin.Rejection) string {
			return fmt.Sprint(r.Sender.Fingerprint, " ", cmp.Or(r.Target.Fingerprint, r.TargetName), " ", r.Kind, " ", r.Reason)
		},
		Row: func(e kit.Env, r admin.Rejection) widget.Row {
			return widget.Row{Cells: []string{r.From(), r.To(), humanize.Comma(r.Count), e.Age(r.LastAt), r.Reason}}
		},
		Grammar: kit.Grammar{Fields: []string{"from", "to", "since"}},
		Fetch: func(e kit.Env, q kit.Query) kit.Fetch[admin.Rejection] {
			return func(ctx context.Context, p admin.Paging) (none admin.Page[admin.Rejection], err error) {
				f := admin.RejectionFilter{Paging: p, Since: q.Since}
				if f.Sender, f.Target, err = routeKeys(ctx, e.Service, q); err != nil {
					return none, err
				}
				return e.Service.Rejections(ctx, f)
			}
		},
		Facts: func(e kit.Env, r admin.Rejection) describe.Facts {
			when := e.Describer().Time
			return factsOf(fact("sender", describe.HostLabel(r.Sender)), fact("target", describe.RouteTarget(r.Route)), fact("reason", r.Reason),
				fact("count", humanize.Comma(r.Count)), fact("first", when(r.FirstAt)), fact("last", when(r.LastAt)), fact("last ID", r.LastID))
		},
		Actions: []kit.Action[admin.Rejection]{traceAction(func(r admin.Rejection) string { return r.LastID })},
	}, filter)
}
