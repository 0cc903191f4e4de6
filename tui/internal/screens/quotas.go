package screens

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// defaultQuota is the kind of the rows that show the default limits. Their name is in Account.
const defaultQuota = "default"

func newQuotas(host string) kit.Screen {
	return kit.NewList(kit.ListSpec[relay.QuotaUsage]{
		Title: "Quotas", Caption: "custom quotas (*), nearly full queues and defaults", ID: quotaID, Row: quotaRow, Facts: quotaFacts,
		Columns: []widget.Column{
			{Title: "KIND"}, {Title: "NAME", IsName: true, Min: 32}, {Title: "FINGERPRINT", Drop: 1},
			{Title: "ITEMS", AlignRight: true}, {Title: "BYTES", AlignRight: true}, {Title: "USED", AlignRight: true},
			{Title: "HOSTS", AlignRight: true},
		},
		Fetch: func(e kit.Env, q kit.Query) kit.Fetch[relay.QuotaUsage] {
			return kit.OnePage(func(ctx context.Context) ([]relay.QuotaUsage, error) {
				return fetchQuotas(ctx, e.Service, cmp.Or(q.Terms...))
			})
		},
		Actions: []kit.Action[relay.QuotaUsage]{
			{Key: keyAdd, NoRow: true, Dialog: addQuotaDialog},
			{Key: widget.Bind("set", "s"), Applies: func(u relay.QuotaUsage) bool { return u.Kind != defaultQuota }, Dialog: editQuotaDialog},
			{Key: widget.Bind("unset", "u"), Applies: relay.QuotaUsage.HasCustom, Dialog: unsetQuotaDialog},
			{Key: keySenders, Applies: hasQueue, Run: openSenders},
		},
	}, host)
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
	var named []admin.Enrolment
	if host != "" && len(host) <= kit.MaxFilterBytes {
		if named, err = svc.Resolve(ctx, host); err != nil {
			return nil, err
		}
	}
	for _, e := range slices.DeleteFunc(named, admin.Enrolment.IsRevoked) {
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
		relay.QuotaUsage{Kind: defaultQuota, Account: "per account", Limit: q.Defaults.Account, Hosts: relay.HostLimit{Limit: q.Defaults.AccountHosts}}), nil
}

func quotaRow(_ kit.Env, u relay.QuotaUsage) widget.Row {
	if u.Kind == defaultQuota {
		hosts := ""
		if u.Hosts.Limit > 0 {
			hosts = humanize.Comma(u.Hosts.Limit)
		}
		return widget.Row{Faint: true, Cells: []string{u.Kind, u.Account, "", humanize.Comma(u.Limit.Items), display.Size(u.Limit.Bytes), "", hosts}}
	}
	facts := describe.Quota(u)
	return widget.Row{Alarm: facts.IsCritical(), Cells: facts.Values("kind", "name", "fingerprint", "items", "bytes", "used", "hosts")}
}

func quotaFacts(_ kit.Env, u relay.QuotaUsage) describe.Facts {
	switch u.Kind {
	case defaultQuota:
		return describe.Facts{fact("default", admin.QuotaText(u.Limit)+describe.AndHosts(u.Hosts.Limit)+" "+u.Account), fact("to change it", "edit the relay's limits.* settings, then run agentmbx relay config reload")}
	case relay.QuotaOfSender:
		return append(describe.Quota(u), fact("to raise it", "raise the host's quota: each sender's share grows in proportion"))
	}
	return describe.Quota(u)
}

func parseQuota(f kit.Form) (admin.SetQuotaAction, error) {
	q, err := workflow.ParseLimits(f.Value("items"), f.Value("bytes"), f.Value("hosts"))
	if err == nil && q.Quota == (relay.Quota{}) && q.Hosts == 0 {
		err = errors.New("fill in at least one limit")
	}
	return q, err
}

// setQuotaDialog adds the limit fields and the write to d, which already identifies the
// quota's subject.
func setQuotaDialog(e kit.Env, d kit.Dialog, mayBeAccount bool, subject func(context.Context, kit.Form) (relay.QuotaSubject, error)) kit.Dialog {
	d.Fields = append(d.Fields, kit.Field{Label: "items", Hint: "such as 5000; empty keeps the limit"}, kit.Field{Label: "bytes", Hint: "such as 200MB; empty keeps the limit"})
	if mayBeAccount {
		d.Fields = append(d.Fields, kit.Field{Label: "hosts", Hint: "of an account; empty keeps the limit"})
	}
	d.Reason = kit.RequiredReason
	if d.Validate == nil {
		d.Validate = validWith(parseQuota)
	}
	d.Apply = func(ctx context.Context, action admin.Action, f kit.Form) (_ kit.Result, err error) {
		a := admin.QuotaAction{Action: action}
		if a.QuotaSubject, err = subject(ctx, f); err != nil {
			return kit.Result{}, err
		}
		q, _ := parseQuota(f) // already validated
		q.QuotaAction = a
		return quotaResult(e.Service.SetQuota(ctx, q))
	}
	return d
}

func quotaResult(r admin.QuotaResult, err error) (kit.Result, error) {
	return kit.Result{Text: "the limit is " + describe.Quota(r.Quota).Value("limit") + " for " + r.Quota.Name(), Lines: r.Warnings}, err
}

func addQuotaDialog(e kit.Env, _ []relay.QuotaUsage) kit.Dialog {
	return setQuotaDialog(e, kit.Dialog{
		Title:  "Set a quota?",
		Lines:  []string{"It replaces the default limits until you unset it (u)."},
		Fields: []kit.Field{{Label: "host", Hint: "name, fingerprint or key"}, {Label: "account", Hint: "instead of a host"}},
		Validate: func(f kit.Form) error {
			if (f.Value("host") == "") == (f.Value("account") == "") {
				return errors.New("fill in either a host or an account")
			}
			return validWith(parseQuota)(f)
		},
	}, true, func(ctx context.Context, f kit.Form) (relay.QuotaSubject, error) {
		if account := f.Value("account"); account != "" {
			return relay.QuotaSubject{Account: account}, nil
		}
		h, err := workflow.Finder{Service: e.Service, Applicants: true, AnyKey: true}.Find(ctx, input.Trim(f.Value("host")))
		return relay.QuotaSubject{Host: h.Key}, err
	})
}

func editQuotaDialog(e kit.Env, rows []relay.QuotaUsage) kit.Dialog {
	u := rows[0]
	lines := []string{u.Name() + " is limited to " + admin.QuotaText(u.Limit) + describe.AndHosts(u.Hosts.Limit) + "."}
	if u.Kind == relay.QuotaOfSender {
		lines = []string{"This sets the quota of " + u.Host.Name + ". A sender's share grows in proportion to it."}
	}
	return setQuotaDialog(e, kit.Dialog{Title: "Set the quota?", Lines: lines}, u.Kind == relay.QuotaOfAccount,
		func(context.Context, kit.Form) (relay.QuotaSubject, error) { return u.Subject(), nil })
}

func unsetQuotaDialog(e kit.Env, rows []relay.QuotaUsage) kit.Dialog {
	return kit.Dialog{
		Title: "Unset the quota?", Lines: []string{rows[0].Name() + " returns to the default limits."}, Reason: kit.OptionalReason,
		Apply: func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
			return quotaResult(e.Service.UnsetQuota(ctx, admin.QuotaAction{Action: a, QuotaSubject: rows[0].Subject()}))
		},
	}
}
