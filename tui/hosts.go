package tui

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func enrolmentLine(e admin.Enrolment) string { return hostText(e.Host) }

// eachHost applies a change to the hosts one by one. For a single host it returns do's
// own description of the outcome.
func eachHost(hosts []admin.Enrolment, did string, do func(admin.Enrolment) (string, error)) (result, error) {
	if len(hosts) == 1 {
		text, err := do(hosts[0])
		return result{text: text}, err
	}
	return oneByOne(hosts, did, "host", func(e admin.Enrolment) error {
		_, err := do(e)
		return err
	})
}

func (d env) revokeDialog(hosts []admin.Enrolment) dialog {
	queued := int64(0)
	for _, e := range hosts {
		queued += e.Items
	}
	return dialog{
		title:  "Revoke " + counted(len(hosts), "host") + " permanently?",
		lines:  dialogText(hosts, enrolmentLine, "A revoked key can never enrol again. Its queued mail ("+counted(queued, "item")+") stays until it expires. For a temporary ban, use block (b)."),
		word:   theirs(hosts, typable(hosts[0].Host), fmt.Sprintf("revoke %d", len(hosts))),
		reason: true,
		do: d.submit(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
			return eachHost(hosts, "revoked", func(e admin.Enrolment) (string, error) {
				r, err := d.svc.Revoke(ctx, admin.HostAction{Action: a, Key: e.Key})
				return hostDone(r, "revoked", "was already revoked"), err
			})
		}),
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

const unblocked = "until unblocked"

// durationField asks how long a block or denial lasts.
var durationField = field{label: "duration", value: "24h", hint: "1h, 24h, 7d or " + unblocked, must: true}

func (d env) blockDialog(hosts []admin.Enrolment) dialog {
	return dialog{
		title:  "Block " + counted(len(hosts), "host") + "?",
		lines:  dialogText(hosts, enrolmentLine, "A blocked host is disconnected and refused until the block ends or you unblock it (u). Its mail stays queued."),
		extra:  []field{durationField},
		check:  func(g dialog) error { _, err := readBlock(g); return err },
		reason: true,
		reads:  " and the host",
		do: d.submit(func(ctx context.Context, a admin.Action, g dialog) (result, error) {
			until, err := readBlock(g)
			if err != nil {
				return result{}, err
			}
			return eachHost(hosts, "blocked", func(e admin.Enrolment) (string, error) {
				r, err := d.svc.Block(ctx, admin.BlockAction{HostAction: admin.HostAction{Action: a, Key: e.Key}, Until: until})
				return hostDone(r, "blocked "+endOf(until), "was already blocked"), err
			})
		}),
	}
}

// readBlock returns the end of the duration in durationField, counted from the moment
// of confirmation. It returns the zero time for a block with no end.
func readBlock(g dialog) (time.Time, error) {
	text := g.value(durationField.label)
	if strings.EqualFold(input.Trim(text), unblocked) {
		return time.Time{}, nil
	}
	d, err := input.Duration(text, 0)
	if err != nil || d <= 0 {
		return time.Time{}, fmt.Errorf("invalid duration: use 1h, 24h, 7d or %s", unblocked)
	}
	return g.now.Add(d).Truncate(time.Millisecond), nil
}

const (
	denyHost   = "fingerprint"
	denyClient = "client ID"
)

// denyDialog asks who is to be refused: nobody need be there yet.
func (d env) denyDialog() dialog {
	return dialog{
		title:  "Add to the deny list?",
		lines:  []string{"Hosts that match every field are disconnected and denied. Their mail stays queued. To undo this, use unblock (u)."},
		extra:  []field{{label: denyHost, hint: "or a key; optional"}, {label: denyClient, hint: "exact match; optional"}, durationField},
		check:  func(g dialog) error { _, err := readDenial(g); return err },
		reason: true,
		reads:  " and the host",
		do: d.submit(func(ctx context.Context, action admin.Action, g dialog) (result, error) {
			a, err := readDenial(g)
			if err != nil {
				return result{}, err
			}
			a.Action = action
			r, err := d.svc.Deny(ctx, a)
			if !r.Changed {
				return result{text: whoIs(r.Denial) + " was already denied"}, err
			}
			return result{text: whoIs(r.Denial) + " denied " + endOf(a.Until)}, err
		}),
	}
}

// readDenial parses the fields of denyDialog.
func readDenial(g dialog) (a admin.DenyAction, err error) {
	a.ClientID = g.value(denyClient)
	if text := g.value(denyHost); text != "" {
		a.HostFP, err = wire.ParseFingerprint(text)
		if key, bad := wire.ParsePublicKey(text); bad == nil {
			a.HostFP, err = key.Fingerprint(), nil
		}
		if err != nil {
			return a, errors.New("enter a fingerprint such as 1f3a-09bc-77d0-e214, or a key")
		}
	}
	switch {
	case a.HostFP == "" && a.ClientID == "":
		return a, errors.New("enter a fingerprint, a client ID or both")
	case a.ClientID != "" && !relay.ValidClientID(a.ClientID):
		return a, fmt.Errorf("a client ID must be at most %d printable characters", relay.MaxClientID)
	}
	a.Until, err = readBlock(g)
	return a, err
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
	effect := "The host can connect again, unless another block applies."
	if n.HostFP == "" {
		effect = "Every host with this client ID can connect again, unless another block applies."
	}
	return dialog{
		title: "Remove this block?",
		lines: append(nonEmpty(who, whoIs(n)), "denied "+endOf(n.Until)+" by "+n.Source+": "+n.Reason, "", effect),
		do: d.submit(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
			n, err := d.svc.Unblock(ctx, unblockAction(a, n))
			return result{text: "unblocked " + joinNonEmpty(" ", who, whoIs(n))}, err
		}),
	}
}

func unblockAction(a admin.Action, n admin.Denial) admin.UnblockAction {
	return admin.UnblockAction{Action: a, ID: n.ID, HostFP: n.HostFP, AddedAt: n.AddedAt}
}

func (d env) unblockHostsDialog(hosts []admin.Enrolment) dialog {
	if len(hosts) == 1 {
		return d.unblockDialog(*hosts[0].Denial, hostName(hosts[0].Host))
	}
	lines := dialogText(hosts, enrolmentLine, "These hosts can connect again, unless another block applies.")
	if slices.ContainsFunc(hosts, func(e admin.Enrolment) bool { return e.Denial.HostFP == "" }) {
		lines = append(lines, "Unblocking a client ID unblocks every host that uses it.")
	}
	return dialog{title: "Unblock " + counted(len(hosts), "host") + "?", lines: lines, do: d.submit(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
		removed := map[int64]bool{} // hosts can share a denial
		return eachHost(hosts, "unblocked", func(e admin.Enrolment) (_ string, err error) {
			if n := e.Denial; !removed[n.ID] {
				_, err = d.svc.Unblock(ctx, unblockAction(a, *n))
				removed[n.ID] = err == nil
			}
			return "", err
		})
	})}
}

// endOf describes when a denial ends.
func endOf(until time.Time) string {
	if until.IsZero() {
		return unblocked
	}
	return "until " + stamp(until)
}

// forgetDialog skips the hosts that were seen since idleSince, unless that is zero.
func (p pane) forgetDialog(hosts []admin.Enrolment, idleSince time.Time) dialog {
	return dialog{
		title:  "Forget " + counted(len(hosts), "host") + "?",
		lines:  dialogText(hosts, enrolmentLine, "This removes a host's enrolment, approval and quota. It can enrol again. Revoked hosts and hosts with mail are skipped."),
		reason: true,
		do: p.submit(func(ctx context.Context, action admin.Action, _ dialog) (result, error) {
			forgetter, err := admin.Writing[admin.Forgetter](p.svc)
			if err != nil {
				return result{}, err
			}
			var all admin.HostsResult
			for batch := range slices.Chunk(hosts, relay.MaxForget) {
				a := admin.ForgetAction{Action: action, NotSeenSince: idleSince}
				for _, e := range batch {
					a.Keys = append(a.Keys, e.Key)
				}
				r, err := forgetter.Forget(ctx, a)
				if err != nil {
					return result{}, fmt.Errorf("%d of %d forgotten: %w", all.Done, len(hosts), err)
				}
				all.Add(r.Outcomes...)
			}
			r := result{text: fmt.Sprintf("%d of %s forgotten", all.Done, counted(len(hosts), "host"))}
			for i, o := range all.Outcomes {
				if !o.Done {
					r.lines = append(r.lines, "skipped "+hostName(hosts[i].Host)+": "+o.Problem)
				}
			}
			return r, nil
		}),
	}
}
