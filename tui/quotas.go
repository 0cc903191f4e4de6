package tui

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// defaultQuota is the kind of the rows that show the default limits. Their name is in Account.
const defaultQuota = "default"

func newQuotas(p pane, arg string) screen {
	return newListScreen(p, listSpec[relay.QuotaUsage]{
		title: "Quotas", caption: "custom quotas (*), nearly full queues and defaults", filter: arg,
		columns: []widget.Column{
			{Title: "KIND", Width: 7}, {Title: "NAME"}, {Title: "FINGERPRINT", Width: 19, Drop: 3},
			{Title: "ITEMS", Width: 7, AlignRight: true, Drop: 1}, {Title: "MAX ITEMS", Width: 11, AlignRight: true},
			{Title: "SIZE", Width: 9, AlignRight: true, Drop: 2}, {Title: "MAX SIZE", Width: 10, AlignRight: true}, {Title: "USED", Width: 5, AlignRight: true},
		},
		id: quotaID, row: quotaRow, detail: p.quotaDetails,
		fetch: func(ctx context.Context, _ admin.Paging) (admin.Page[relay.QuotaUsage], error) {
			rows, err := fetchQuotas(ctx, p.svc, arg)
			return admin.Page[relay.QuotaUsage]{Items: rows}, err
		},
		actions: []rowAction[relay.QuotaUsage]{
			{key: widget.Bind("add", "a"), noRow: true, dialog: addQuotaDialog},
			{key: widget.Bind("set", "s"), applies: func(u relay.QuotaUsage) bool { return u.Kind != defaultQuota }, dialog: editQuotaDialog},
			{key: widget.Bind("unset", "u"), applies: func(u relay.QuotaUsage) bool { return u.Custom != relay.Quota{} }, dialog: unsetQuotaDialog},
			{key: keys.Senders, applies: hasQueue, run: openSenders},
		},
	})
}

func quotaID(u relay.QuotaUsage) string {
	if u.Host.Key.IsZero() {
		return u.Kind + " " + u.Account
	}
	return u.Kind + " " + u.Host.Key.String() + " " + u.Host.Fingerprint + " " + u.Sender.Fingerprint
}

// fetchQuotas lists the quotas, those of the hosts with this name, and the defaults.
func fetchQuotas(ctx context.Context, svc admin.API, host string) ([]relay.QuotaUsage, error) {
	q, err := svc.Quotas(ctx, relay.QuotaSubject{})
	if err != nil {
		return nil, err
	}
	named, err := liveHostsNamed(ctx, svc, host)
	if err != nil {
		return nil, err
	}
	for _, e := range named {
		if slices.ContainsFunc(q.Items, func(u relay.QuotaUsage) bool { return u.Kind == relay.QuotaOfHost && u.Host.Key == e.Key }) {
			continue
		}
		own, err := svc.Quotas(ctx, relay.QuotaSubject{Host: e.Key})
		if err != nil {
			return nil, err
		}
		q.Items = append(q.Items, own.Items[:min(1, len(own.Items))]...)
	}
	return append(q.Items,
		relay.QuotaUsage{Kind: defaultQuota, Account: "per host", Limit: q.Defaults.Host},
		relay.QuotaUsage{Kind: defaultQuota, Account: "per sender", Limit: q.Defaults.Sender},
		relay.QuotaUsage{Kind: defaultQuota, Account: "per account", Limit: q.Defaults.Account}), nil
}

// liveHostsNamed returns the enrolled hosts with a name, fingerprint or key.
func liveHostsNamed(ctx context.Context, svc admin.API, text string) ([]admin.Enrolment, error) {
	if text == "" || len(text) > maxFilterBytes {
		return nil, nil
	}
	hosts, err := svc.Resolve(ctx, text)
	return slices.DeleteFunc(hosts, func(e admin.Enrolment) bool { return !e.RevokedAt.IsZero() }), err
}

func quotaRow(_ time.Time, u relay.QuotaUsage) widget.Row {
	mark := func(custom int64) string {
		if custom != 0 {
			return "*"
		}
		return " "
	}
	maxItems, maxSize := display.Count(u.Limit.Items)+mark(u.Custom.Items), formatSize(u.Limit.Bytes)+mark(u.Custom.Bytes)
	name, used := cmp.Or(u.Host.Name, "(no name)"), fmt.Sprintf("%d%%", u.Percent)
	switch u.Kind {
	case defaultQuota:
		return widget.Row{Faint: true, Cells: []string{u.Kind, u.Account, "", "", maxItems, "", maxSize, ""}}
	case relay.QuotaOfAccount:
		name = u.Account
	case relay.QuotaOfSender:
		name = u.Sender.Name + " → " + name
	}
	if u.Full {
		used = "FULL"
	}
	return widget.Row{Alarm: u.NearlyFull(), Cells: []string{u.Kind, name, u.Host.Fingerprint, display.Count(u.Items), maxItems, formatSize(u.Bytes), maxSize, used}}
}

func (e env) quotaDetails(_ time.Time, u relay.QuotaUsage) []detailRow {
	if u.Kind == defaultQuota {
		return []detailRow{
			{label: "default", text: admin.QuotaText(u.Limit) + " " + u.Account},
			{label: "to change it", text: e.withContextFlag("edit the relay's limits.* settings, then run agentmbx relay config reload")},
		}
	}
	limit := func(used, limit string, custom int64) string {
		if custom == 0 && u.Kind != relay.QuotaOfSender {
			limit += " (default)"
		}
		return used + " of " + limit
	}
	used := fmt.Sprintf("%d%%", u.Percent)
	if u.Full {
		used += ": new mail is rejected"
	}
	list := []detailRow{
		{label: "quota of", text: u.Name()},
		{label: "items", text: limit(display.Count(u.Items), display.Count(u.Limit.Items), u.Custom.Items)},
		{label: "size", text: limit(formatSize(u.Bytes), formatSize(u.Limit.Bytes), u.Custom.Bytes)},
		{label: "used", text: used, alarm: u.NearlyFull()},
	}
	switch u.Kind {
	case relay.QuotaOfHost:
		list = append(list, detailRow{label: "per sender", text: admin.QuotaText(u.SenderLimit)}, detailRow{label: "account", text: orNone(u.Account)})
	case relay.QuotaOfSender:
		list = append(list, detailRow{label: "to raise it", text: "raise the host's quota: each sender's share grows in proportion"})
	}
	return list
}

// parseQuotaForm parses the limits in a dialog. An empty field is 0.
func parseQuotaForm(d dialog) (q relay.Quota, err error) {
	items, bytes := d.fieldValue("items"), d.fieldValue("size")
	if items == "" && bytes == "" {
		return q, errors.New("fill in items, size or both")
	}
	if items != "" {
		if q.Items, err = input.Int(items); err != nil || q.Items < 1 {
			return q, errors.New("items must be a positive number, such as 5000")
		}
	}
	if bytes != "" {
		if q.Bytes, err = input.Bytes(bytes, 1); err != nil || q.Bytes < 1 {
			return q, errors.New("size must be positive, such as 200MB")
		}
	}
	return q, nil
}

// setQuotaDialog adds the limit fields and the write to d, which already identifies the
// quota's subject.
func setQuotaDialog(p pane, d dialog, subject func(context.Context, dialog) (relay.QuotaSubject, error)) dialog {
	d.fields = append(d.fields, formField{label: "items", hint: "such as 5000; empty keeps the limit"}, formField{label: "size", hint: "such as 200MB; empty keeps the limit"})
	checkSubject := d.validate
	d.needsReason, d.validate = true, func(d dialog) error {
		if checkSubject != nil {
			if err := checkSubject(d); err != nil {
				return err
			}
		}
		_, err := parseQuotaForm(d)
		return err
	}
	d.onConfirm = p.submitWrite(func(ctx context.Context, action admin.Action, d dialog) (_ result, err error) {
		a := admin.QuotaAction{Action: action}
		if a.QuotaSubject, err = subject(ctx, d); err != nil {
			return result{}, err
		}
		q, _ := parseQuotaForm(d) // checked by the dialog
		return describeQuotaChange(p.svc.SetQuota(ctx, admin.SetQuotaAction{QuotaAction: a, Quota: q}))
	})
	return d
}

func describeQuotaChange(r admin.QuotaResult, err error) (result, error) {
	return result{text: "the limit is " + admin.QuotaText(r.Quota.Limit) + " for " + r.Quota.Name(), lines: r.Warnings}, err
}

func addQuotaDialog(p pane, _ []relay.QuotaUsage) dialog {
	return setQuotaDialog(p, dialog{
		title:  "Set a quota?",
		lines:  []string{"It replaces the default limits until you unset it (u)."},
		fields: []formField{{label: "host", hint: "name, fingerprint or key"}, {label: "account", hint: "instead of a host"}},
		validate: func(d dialog) error {
			if (d.fieldValue("host") == "") == (d.fieldValue("account") == "") {
				return errors.New("fill in either a host or an account")
			}
			return nil
		},
	}, func(ctx context.Context, d dialog) (s relay.QuotaSubject, err error) {
		if s.Account = d.fieldValue("account"); s.Account != "" {
			return s, nil
		}
		hosts, err := liveHostsNamed(ctx, p.svc, d.fieldValue("host"))
		if err != nil {
			return s, err
		}
		if len(hosts) != 1 {
			return s, fmt.Errorf("%d enrolled hosts match %q: use a fingerprint from :hosts", len(hosts), d.fieldValue("host"))
		}
		return relay.QuotaSubject{Host: hosts[0].Key}, nil
	})
}

func editQuotaDialog(p pane, rows []relay.QuotaUsage) dialog {
	u := rows[0]
	lines := []string{u.Name() + " is limited to " + admin.QuotaText(u.Limit) + "."}
	if u.Kind == relay.QuotaOfSender {
		lines = []string{"This sets the quota of " + u.Host.Name + ". A sender's share grows in proportion to it."}
	}
	return setQuotaDialog(p, dialog{title: "Set the quota?", lines: lines},
		func(context.Context, dialog) (relay.QuotaSubject, error) { return u.Subject(), nil })
}

func unsetQuotaDialog(p pane, rows []relay.QuotaUsage) dialog {
	return dialog{
		title: "Unset the quota?", lines: []string{rows[0].Name() + " returns to the default limits."}, needsReason: true, reasonOptional: true,
		onConfirm: p.submitWrite(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
			return describeQuotaChange(p.svc.UnsetQuota(ctx, admin.QuotaAction{Action: a, QuotaSubject: rows[0].Subject()}))
		}),
	}
}
