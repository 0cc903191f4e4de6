package screens

import (
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newMove shows the announcement of a new URL, and lists the hosts that have not switched to it.
func newMove(filter string) kit.Screen {
	return kit.NewList(kit.ListSpec[admin.Enrolment]{
		Title: "Move", Caption: "hosts that have not switched: keep the old URL working for them", Empty: "no hosts to wait for",
		Columns: hostColumns, ID: hostID, Row: hostRow, Open: func(h admin.Enrolment) kit.Screen { return newHost(h, "") }, SearchesTerms: true,
		Summary: func(ctx context.Context, e kit.Env) (describe.Facts, error) {
			st, err := e.Service.Status(ctx)
			return describe.Facts{fact("", describe.Move(st.Move))}, err
		},
		Fetch: func(e kit.Env, q kit.Query) kit.Fetch[admin.Enrolment] {
			return func(ctx context.Context, p admin.Paging) (page admin.Page[admin.Enrolment], err error) {
				page, err = hostFetcher{svc: e.Service, filter: admin.EnrolmentFilter{NotMoved: true}, findsVersions: reportsPresence(e)}.fetch(q)(ctx, p)
				if errors.Is(err, errkind.ErrNotFound) { // no URL is announced
					err = nil
				}
				return page, err
			}
		},
		Actions: []kit.Action[admin.Enrolment]{
			{Key: widget.Bind("announce", "n"), NoRow: true, Dialog: announceDialog},
			{Key: widget.Bind("withdraw", "x"), NoRow: true, Dialog: withdrawDialog},
		},
	}, filter)
}

func announceDialog(e kit.Env, _ []admin.Enrolment) kit.Dialog {
	return kit.Dialog{Title: "Announce a new URL?", Reason: kit.RequiredReason,
		Lines:  []string{"Hosts switch to it once their requests work there. Hosts before 0.8.0 need agentmbx relay set URL."},
		Fields: []kit.Field{{Label: "URL", Hint: "such as https://relay.example.org", Required: true}},
		Apply: func(ctx context.Context, a admin.Action, f kit.Form) (kit.Result, error) {
			return setMove(ctx, e, admin.MoveAction{Action: a, URL: input.Trim(f.Value("URL"))})
		},
	}
}

func withdrawDialog(e kit.Env, _ []admin.Enrolment) kit.Dialog {
	return kit.Dialog{Title: "Withdraw the announcement?", Reason: kit.OptionalReason, Lines: []string{"Hosts that have switched keep the new URL."},
		Apply: func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
			return setMove(ctx, e, admin.MoveAction{Action: a, Withdraw: true})
		},
	}
}

func setMove(ctx context.Context, e kit.Env, a admin.MoveAction) (kit.Result, error) {
	r, err := e.Service.SetMove(ctx, a)
	if !r.Changed {
		return kit.Result{Text: "nothing to change"}, err
	}
	result := kit.Result{Text: describe.Move(r.Move)}
	if r.Warning != "" {
		result.Lines = []string{"warning: " + r.Warning}
	}
	return result, err
}
