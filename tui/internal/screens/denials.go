package screens

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newDenials(filter string) kit.Screen { return kit.NewList(denialsSpec(false), filter) }

// denialsSpec lists the active denials or, with all, the expired ones too.
func denialsSpec(all bool) kit.ListSpec[admin.Denial] {
	caption, empty := "active denials, newest first", "no active denials"
	if all {
		caption, empty = "all denials, newest first", "the deny list is empty"
	}
	return kit.ListSpec[admin.Denial]{
		Title: "Deny list", Caption: caption, Empty: empty, WrapLast: true,
		Columns: []widget.Column{
			{Title: "HOST OR CLIENT", IsName: true},
			{Title: "BY", Drop: 1},
			{Title: "ADDED", AlignRight: true, Drop: 2},
			{Title: "UNTIL", AlignRight: true},
			{Title: "REASON", IsText: true},
		},
		ID:            func(n admin.Denial) string { return fmt.Sprint(n.ID) },
		Row:           denialRow,
		Fetch:         func(e kit.Env, q kit.Query) kit.Fetch[admin.Denial] { return searchDenials(e, q, all) },
		SearchesTerms: true,
		Actions: []kit.Action[admin.Denial]{
			{Key: keyAdd, NoRow: true, Dialog: denyDialog},
			{Key: keyUnblock, Dialog: removeDenialDialog},
			kit.Copy(func(n admin.Denial) string { return cmp.Or(n.HostFP, n.ClientID) }),
		},
		Views: []kit.View[admin.Denial]{{Key: keyState, Spec: func(kit.Env) kit.ListSpec[admin.Denial] { return denialsSpec(!all) }}},
	}
}

func denialSubject(n admin.Denial) string {
	return describe.DenialSubject(admin.Host{Fingerprint: n.HostFP}, n.ClientID)
}

func denialRow(e kit.Env, n admin.Denial) widget.Row {
	ends := "expired"
	if n.InForce {
		ends = e.Ago(n.Until)
	}
	return widget.Row{Faint: !n.InForce, Cells: []string{denialSubject(n), n.Source, e.Ago(n.AddedAt), ends, n.Reason}}
}

// searchDenials filters by any displayed text, or by the name or key of an enrolled host.
func searchDenials(e kit.Env, q kit.Query, all bool) kit.Fetch[admin.Denial] {
	denials := func(ctx context.Context, p admin.Paging) (admin.Page[admin.Denial], error) {
		return e.Service.Denials(ctx, admin.DenialFilter{Paging: p, All: all})
	}
	return func(ctx context.Context, p admin.Paging) (page admin.Page[admin.Denial], err error) {
		var named []admin.Enrolment
		if len(q.Terms) == 1 {
			if named, err = e.Service.Resolve(ctx, q.Terms[0]); err != nil {
				return page, err
			}
		}
		return kit.Matching(denials, q, func(n admin.Denial) []string {
			if slices.ContainsFunc(named, func(h admin.Enrolment) bool { return h.Fingerprint == n.HostFP }) {
				return q.Terms
			}
			return denialRow(e, n).Cells
		})(ctx, p)
	}
}

const clientIDLabel = "client ID"

// denyDialog adds an entry to the deny list. The host does not have to be enrolled.
func denyDialog(e kit.Env, _ []admin.Denial) kit.Dialog {
	return kit.Dialog{
		Title:       "Add to the deny list?",
		TakesAccess: true,
		Lines:       []string{"Hosts that match every field are disconnected and denied. Their mail stays queued. To undo this, use unblock (u)."},
		Fields:      []kit.Field{{Label: "host", Hint: "name, fingerprint or key; optional"}, {Label: clientIDLabel, Hint: "exact match; optional"}, durationField},
		Reason:      blockReason,
		Validate: func(f kit.Form) error {
			switch client := f.Value(clientIDLabel); {
			case client == "" && f.Value("host") == "":
				return errors.New("enter a host, a client ID or both")
			case client != "" && !relay.ValidClientID(client):
				return fmt.Errorf("a client ID must be at most %d printable characters", relay.MaxClientID)
			}
			return validWith(parseBlockEnd)(f)
		},
		Apply: func(ctx context.Context, a admin.Action, f kit.Form) (_ kit.Result, err error) {
			var h admin.Host
			if text := input.Trim(f.Value("host")); text != "" {
				if h, err = (workflow.Finder{Service: e.Service}).FindToDeny(ctx, text); err != nil {
					return kit.Result{}, err
				}
			}
			until, _ := parseBlockEnd(f) // already validated
			r, err := e.Service.Deny(ctx, admin.DenyAction{Action: a, HostFP: h.Fingerprint, ClientID: f.Value(clientIDLabel), Until: until})
			subject := describe.DenialSubject(h, r.Denial.ClientID)
			if !r.Changed {
				return kit.Result{Text: subject + " is already denied"}, err
			}
			return kit.Result{Text: "denied " + subject + ", " + describe.Denial(r.Denial)}, err
		},
	}
}

func removeDenialDialog(e kit.Env, rows []admin.Denial) kit.Dialog {
	n, effect := rows[0], "The host can connect again, unless another block applies."
	if n.HostFP == "" {
		effect = "Every host with this client ID can connect again, unless another block applies."
	}
	return kit.Dialog{
		Title: "Remove this block?",
		Lines: []string{denialSubject(n), "denied " + describe.Denial(n), "", effect},
		Apply: func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
			_, err := workflow.RemoveDenials(ctx, e.Service, a, rows, false)
			return kit.Result{Text: fmt.Sprintf("removed denial %d of %s", n.ID, denialSubject(n))}, err
		},
	}
}
