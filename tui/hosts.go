package tui

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// hostLines lists the first hosts of an action.
func hostLines(hosts []admin.Enrolment) []string {
	return firstOf(hosts, func(e admin.Enrolment) string { return hostText(e.Host) })
}

// eachHost applies a change to the hosts one by one. For a single host it returns do's
// own description of the outcome.
func eachHost(hosts []admin.Enrolment, did string, do func(context.Context, admin.Enrolment) (string, error)) tea.Cmd {
	return act(func(ctx context.Context) (string, error) {
		if len(hosts) == 1 {
			return do(ctx, hosts[0])
		}
		return oneByOne(hosts, did, "host", func(e admin.Enrolment) error {
			_, err := do(ctx, e)
			return err
		})
	})
}

func (d env) revokeDialog(hosts []admin.Enrolment) dialog {
	queued := int64(0)
	for _, e := range hosts {
		queued += e.Items
	}
	return dialog{
		title:  "Revoke " + counted(int64(len(hosts)), "host") + " permanently?",
		lines:  append(hostLines(hosts), "", "A revoked key can never enrol again. Its queued mail ("+counted(queued, "item")+") stays until it expires. For a temporary ban, use block (b)."),
		word:   theirs(hosts, typable(hosts[0].Host), fmt.Sprintf("revoke %d", len(hosts))),
		reason: true,
		do: func(g dialog) tea.Cmd {
			a := d.action(strings.TrimSpace(g.why))
			return eachHost(hosts, "revoked", func(ctx context.Context, e admin.Enrolment) (string, error) {
				r, err := d.svc.Revoke(ctx, admin.HostAction{Action: a, Key: e.Key})
				return hostDone(r, "revoked", "was already revoked"), err
			})
		},
	}
}

// typable is what is typed to name a host: its name, where any keyboard has it and
// it reads as what it is, or else its fingerprint.
func typable(h admin.Host) string {
	if h.Name == "" || len(h.Name) > 50 || !plain(h.Name) || strings.TrimSpace(h.Name) != h.Name {
		return h.Fingerprint
	}
	return h.Name
}

const (
	howLong   = "duration"
	unblocked = "until unblocked"
)

// blockMsg is the yes of a block: its end counts from when it is given.
type blockMsg struct {
	hosts []admin.Enrolment
	for_  time.Duration // 0: until it is unblocked
	why   string
}

func (d env) blockDialog(hosts []admin.Enrolment) dialog {
	return dialog{
		title: "Block " + counted(int64(len(hosts)), "host") + "?",
		lines: append(hostLines(hosts), "", "A blocked host is disconnected and refused until the block ends or you unblock it (u). Its mail stays queued."),
		extra: []field{{label: howLong, value: "24h", hint: "1h, 24h, 7d or " + unblocked, must: true}},
		check: func(g dialog) error {
			_, err := readBlock(g.value(howLong))
			return err
		},
		reason: true,
		reads:  " and the host",
		do: func(g dialog) tea.Cmd {
			span, err := readBlock(g.value(howLong))
			if err != nil {
				return tell("", err)
			}
			return func() tea.Msg { return blockMsg{hosts, span, strings.TrimSpace(g.why)} }
		},
	}
}

// readBlock reads for how long a host is blocked.
func readBlock(s string) (time.Duration, error) {
	if strings.EqualFold(input.Trim(s), unblocked) {
		return 0, nil
	}
	d, err := input.Duration(s, 0)
	if err != nil || d <= 0 {
		return 0, fmt.Errorf("invalid duration: use 1h, 24h, 7d or %s", unblocked)
	}
	return d, nil
}

func (m blockMsg) act(p pane) tea.Cmd {
	a := admin.BlockAction{HostAction: admin.HostAction{Action: p.action(m.why)}}
	end := unblocked
	if m.for_ > 0 {
		a.Until = p.now.Add(m.for_).Truncate(time.Millisecond)
		end = "until " + stamp(a.Until)
	}
	return eachHost(m.hosts, "blocked", func(ctx context.Context, e admin.Enrolment) (string, error) {
		a.Key = e.Key
		r, err := p.svc.Block(ctx, a)
		return hostDone(r, "blocked "+end, "was already blocked"), err
	})
}

const (
	denyHost   = "fingerprint"
	denyClient = "client ID"
)

// denyMsg is the yes of a denial: its end counts from when it is given.
type denyMsg struct {
	hostFP, clientID string
	for_             time.Duration // 0: until it is removed
	why              string
}

// denyDialog asks who is to be refused: nobody need be there yet.
func (d env) denyDialog() dialog {
	return dialog{
		title: "Add to the deny list?",
		lines: []string{"Hosts that match every field are disconnected and denied. Their mail stays queued. To undo this, use unblock (u)."},
		extra: []field{{label: denyHost, hint: "or a key; optional"}, {label: denyClient, hint: "exact match; optional"},
			{label: howLong, value: "24h", hint: "1h, 24h, 7d or " + unblocked, must: true}},
		check:  func(g dialog) error { _, err := readDenial(g); return err },
		reason: true,
		reads:  " and the host",
		do: func(g dialog) tea.Cmd {
			m, err := readDenial(g)
			if err != nil {
				return tell("", err)
			}
			return func() tea.Msg { return m }
		},
	}
}

// readDenial reads what was filled in.
func readDenial(g dialog) (m denyMsg, err error) {
	m.clientID, m.why = g.value(denyClient), strings.TrimSpace(g.why)
	if text := g.value(denyHost); text != "" {
		m.hostFP, err = wire.ParseFingerprint(text)
		if key, bad := wire.ParsePublicKey(text); bad == nil {
			m.hostFP, err = key.Fingerprint(), nil
		}
		if err != nil {
			return m, errors.New("enter a fingerprint such as 1f3a-09bc-77d0-e214, or a key")
		}
	}
	switch {
	case m.hostFP == "" && m.clientID == "":
		return m, errors.New("enter a fingerprint, a client ID or both")
	case m.clientID != "" && !relay.ValidClientID(m.clientID):
		return m, fmt.Errorf("a client ID must be at most %d printable characters", relay.MaxClientID)
	}
	m.for_, err = readBlock(g.value(howLong))
	return m, err
}

func (m denyMsg) act(p pane) tea.Cmd {
	a := admin.DenyAction{Action: p.action(m.why), HostFP: m.hostFP, ClientID: m.clientID}
	end := unblocked
	if m.for_ > 0 {
		a.Until = p.now.Add(m.for_).Truncate(time.Millisecond)
		end = "until " + stamp(a.Until)
	}
	return act(func(ctx context.Context) (string, error) {
		r, err := p.svc.Deny(ctx, a)
		did := "denied " + end
		if !r.Changed {
			did = "was already denied"
		}
		return whoIs(r.Denial) + " " + did, err
	})
}

// whoIs names who a denial refuses.
func whoIs(n admin.Denial) string {
	switch {
	case n.HostFP == "":
		return "client " + n.ClientID
	case n.ClientID != "":
		return n.HostFP + " as " + n.ClientID
	}
	return n.HostFP
}

// hostDone says what became of a host.
func hostDone(r admin.HostResult, did, was string) string {
	if !r.Changed {
		did = was
	}
	return hostName(r.Enrolment.Host) + " " + r.Enrolment.Fingerprint + " " + did
}

// unblockDialog asks whether a denial is to be removed; who it names may be "".
func (d env) unblockDialog(n admin.Denial, who string) dialog {
	a := admin.UnblockAction{Action: d.action(""), ID: n.ID, HostFP: n.HostFP, AddedAt: n.AddedAt}
	effect := "The host can connect again, unless another block applies."
	if n.HostFP == "" {
		effect = "Every host with this client ID can connect again, unless another block applies."
	}
	return dialog{
		title: "Remove this block?",
		lines: append(nonEmpty(who, whoIs(n)), "denied "+endOf(n)+" by "+n.Source+": "+n.Reason, "", effect),
		do: func(dialog) tea.Cmd {
			return act(func(ctx context.Context) (string, error) {
				n, err := d.svc.Unblock(ctx, a)
				return "unblocked " + strings.Join(nonEmpty(who, whoIs(n)), " "), err
			})
		},
	}
}

func (d env) unblockHostsDialog(hosts []admin.Enrolment) dialog {
	if len(hosts) == 1 {
		return d.unblockDialog(*hosts[0].Denial, hostName(hosts[0].Host))
	}
	lines := append(hostLines(hosts), "", "These hosts can connect again, unless another block applies.")
	if slices.ContainsFunc(hosts, func(e admin.Enrolment) bool { return e.Denial.HostFP == "" }) {
		lines = append(lines, "Unblocking a client ID unblocks every host that uses it.")
	}
	return dialog{title: "Unblock " + counted(int64(len(hosts)), "host") + "?", lines: lines, do: func(dialog) tea.Cmd {
		removed := map[int64]bool{} // hosts can share a denial
		return eachHost(hosts, "unblocked", func(ctx context.Context, e admin.Enrolment) (_ string, err error) {
			if n := e.Denial; !removed[n.ID] {
				_, err = d.svc.Unblock(ctx, admin.UnblockAction{Action: d.action(""), ID: n.ID, HostFP: n.HostFP, AddedAt: n.AddedAt})
				removed[n.ID] = err == nil
			}
			return "", err
		})
	}}
}

// endOf is when a denial ends.
func endOf(n admin.Denial) string {
	if n.Until.IsZero() {
		return unblocked
	}
	return "until " + stamp(n.Until)
}

func nonEmpty(list ...string) (some []string) {
	for _, s := range list {
		if s != "" {
			some = append(some, s)
		}
	}
	return some
}
