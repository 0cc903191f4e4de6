package screens

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// hostDetails holds the data for a host's detail screen.
type hostDetails struct {
	admin.Enrolment
	senders *admin.SenderList // nil if the host has published no sender list
}

// newHost shows one host and its sender list. Enter opens its queue. typed is the text by which
// the operator named the host, or "".
func newHost(h admin.Enrolment, typed string) kit.Screen {
	openQueue := kit.Action[admin.Enrolment]{Key: widget.Bind("queue", "enter"), Run: func(_ kit.Env, h admin.Enrolment) kit.Effect {
		return kit.Effect{Open: newItems("queue", h.Host, admin.Host{})}
	}}
	enrolmentOf := func(v hostDetails) (admin.Enrolment, bool) { return v.Enrolment, true }
	return kit.NewDetail(kit.DetailSpec[hostDetails]{
		Title: hostName(h.Host), Initial: &hostDetails{Enrolment: h}, Lines: hostLines,
		Fetch: func(ctx context.Context, e kit.Env, _ string) (hostDetails, error) {
			return fetchHost(ctx, e.Service, h.Key)
		},
		Actions: kit.Lift(enrolmentOf, slices.Insert(hostActions(typed), 0, openQueue)...),
	})
}

// openHost opens a host of which only the key is known.
func openHost(e kit.Env, key wire.PublicKey) kit.Effect {
	return kit.Later(func(ctx context.Context) (kit.Effect, error) {
		h, err := e.Service.Enrolment(ctx, key)
		return kit.Effect{Open: newHost(h, "")}, err
	})
}

func fetchHost(ctx context.Context, svc admin.API, key wire.PublicKey) (v hostDetails, err error) {
	if v.Enrolment, err = svc.Enrolment(ctx, key); err != nil {
		return v, err
	}
	list, err := svc.SenderList(ctx, key)
	if errors.Is(err, errkind.ErrNotFound) {
		return v, nil
	}
	v.senders = &list
	return v, err
}

func hostLines(e kit.Env, d kit.Detail[hostDetails]) []string {
	lines, list := append(e.DrawFacts(e.Describer().Host(d.Value.Enrolment)), ""), d.Value.senders
	switch {
	case !d.Loaded:
		return append(lines, e.Theme.Faint(widget.Truncate("loading …", e.Width)))
	case list == nil:
		return append(lines, e.Heading("Accepts mail from any host (no sender list)"))
	}
	return append(lines, senderListLines(e, *list)...)
}

func senderListLines(e kit.Env, list admin.SenderList) []string {
	lines := []string{e.Heading(fmt.Sprintf("Accepts mail from %s (list published %s)", display.Plural(list.Count, "host"), e.Ago(list.IAT)))}
	for _, s := range list.Senders {
		lines = append(lines, widget.HangingIndent("  ", widget.Wrap(describe.HostLabel(s), e.Width-2, 2))...)
	}
	return lines
}
