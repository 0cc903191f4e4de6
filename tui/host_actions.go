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
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// enrolmentLine names a host in a dialog. An action on a former key applies to its host.
func enrolmentLine(e admin.Enrolment) string {
	if e.RotatedTo.Key.IsZero() {
		return hostText(e.Host)
	}
	return hostText(e.RotatedTo) + ", formerly " + hostText(e.Host)
}

// applyToHosts applies a change to the hosts one by one. For a single host it returns do's
// own description of the outcome.
func applyToHosts(hosts []admin.Enrolment, verb string, do func(admin.Enrolment) (string, error)) (result, error) {
	if len(hosts) == 1 {
		text, err := do(hosts[0])
		return result{text: text}, err
	}
	return applyToEach(hosts, verb, "host", func(e admin.Enrolment) error {
		_, err := do(e)
		return err
	})
}

// confirmWordFor returns the word that the operator must type to confirm an action on h. It
// is the host's name, or the fingerprint if the name would be hard to read or type.
func confirmWordFor(h admin.Host) string {
	if h.Name == "" || len(h.Name) > 50 || !widget.IsPlainASCII(h.Name) || strings.TrimSpace(h.Name) != h.Name {
		return h.Fingerprint
	}
	return h.Name
}

const untilUnblocked = "until unblocked"

// durationField asks how long a block or denial lasts.
var durationField = formField{label: "duration", value: "24h", hint: "1h, 24h, 7d or " + untilUnblocked, required: true}

func blockDialog(p pane, hosts []admin.Enrolment) dialog {
	return dialog{
		title:       "Block " + countOf(len(hosts), "host") + "?",
		lines:       dialogText(hosts, enrolmentLine, "A blocked host is disconnected and refused until the block ends or you unblock it (u). Its mail stays queued."),
		fields:      []formField{durationField},
		validate:    func(g dialog) error { _, err := parseBlockEnd(g); return err },
		needsReason: true,
		reasonHint:  " and the host",
		onConfirm: p.submitWrite(func(ctx context.Context, a admin.Action, g dialog) (result, error) {
			until, err := parseBlockEnd(g)
			if err != nil {
				return result{}, err
			}
			return applyToHosts(hosts, "blocked", func(e admin.Enrolment) (string, error) {
				r, err := p.svc.Block(ctx, admin.BlockAction{HostAction: admin.HostAction{Action: a, Key: e.Key}, Until: until})
				return hostOutcomeText(r, "blocked "+denialEndText(until), "was already blocked"), err
			})
		}),
	}
}

// parseBlockEnd returns the end of the duration in durationField, counted from the moment
// of confirmation. It returns the zero time for a block with no end.
func parseBlockEnd(g dialog) (time.Time, error) {
	text := g.fieldValue(durationField.label)
	if strings.EqualFold(input.Trim(text), untilUnblocked) {
		return time.Time{}, nil
	}
	end, err := input.Future(text, g.now)
	if err != nil {
		return time.Time{}, fmt.Errorf("invalid duration: use 1h, 24h, 7d, a future date or %s", untilUnblocked)
	}
	return end.Truncate(time.Millisecond), nil
}

const (
	fingerprintLabel = "fingerprint"
	clientIDLabel    = "client ID"
)

// denyDialog adds an entry to the deny list. The host does not have to be enrolled.
func denyDialog(p pane) dialog {
	return dialog{
		title:       "Add to the deny list?",
		lines:       []string{"Hosts that match every field are disconnected and denied. Their mail stays queued. To undo this, use unblock (u)."},
		fields:      []formField{{label: fingerprintLabel, hint: "or a key; optional"}, {label: clientIDLabel, hint: "exact match; optional"}, durationField},
		validate:    func(g dialog) error { _, err := parseDenial(g); return err },
		needsReason: true,
		reasonHint:  " and the host",
		onConfirm: p.submitWrite(func(ctx context.Context, action admin.Action, g dialog) (result, error) {
			a, err := parseDenial(g)
			if err != nil {
				return result{}, err
			}
			a.Action = action
			r, err := p.svc.Deny(ctx, a)
			if !r.Changed {
				return result{text: denialSubject(r.Denial) + " was already denied"}, err
			}
			return result{text: denialSubject(r.Denial) + " denied " + denialEndText(a.Until)}, err
		}),
	}
}

// parseDenial parses the fields of denyDialog.
func parseDenial(g dialog) (a admin.DenyAction, err error) {
	a.ClientID = g.fieldValue(clientIDLabel)
	if text := g.fieldValue(fingerprintLabel); text != "" {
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
	a.Until, err = parseBlockEnd(g)
	return a, err
}

// denialSubject describes the host or client ID that a denial applies to.
func denialSubject(n admin.Denial) string {
	switch {
	case n.HostFP == "":
		return "client " + n.ClientID
	case n.ClientID != "":
		return n.HostFP + " as " + n.ClientID
	}
	return n.HostFP
}

// hostOutcomeText describes the outcome of an action on a host.
func hostOutcomeText(r admin.HostResult, verb, unchanged string) string {
	if !r.Changed {
		verb = unchanged
	}
	return hostName(r.Enrolment.Host) + " " + r.Enrolment.Fingerprint + " " + verb
}

// unblockDialog confirms the removal of a denial. subject names the host and may be empty.
func unblockDialog(p pane, n admin.Denial, subject string) dialog {
	effect := "The host can connect again, unless another block applies."
	if n.HostFP == "" {
		effect = "Every host with this client ID can connect again, unless another block applies."
	}
	return dialog{
		title: "Remove this block?",
		lines: append(nonEmpty(subject, denialSubject(n)), "denied "+denialEndText(n.Until)+" by "+n.Source+": "+n.Reason, "", effect),
		onConfirm: p.submitWrite(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
			n, err := p.svc.Unblock(ctx, unblockAction(a, n))
			return result{text: "unblocked " + joinNonEmpty(" ", subject, denialSubject(n))}, err
		}),
	}
}

func unblockAction(a admin.Action, n admin.Denial) admin.UnblockAction {
	return admin.UnblockAction{Action: a, ID: n.ID, HostFP: n.HostFP, AddedAt: n.AddedAt}
}

func unblockHostsDialog(p pane, hosts []admin.Enrolment) dialog {
	if len(hosts) == 1 {
		return unblockDialog(p, *hosts[0].Denial, hostName(hosts[0].Host))
	}
	lines := dialogText(hosts, enrolmentLine, "These hosts can connect again, unless another block applies.")
	if slices.ContainsFunc(hosts, func(e admin.Enrolment) bool { return e.Denial.HostFP == "" }) {
		lines = append(lines, "Unblocking a client ID unblocks every host that uses it.")
	}
	return dialog{title: "Unblock " + countOf(len(hosts), "host") + "?", lines: lines, onConfirm: p.submitWrite(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
		removed := map[int64]bool{} // hosts can share a denial
		return applyToHosts(hosts, "unblocked", func(e admin.Enrolment) (_ string, err error) {
			if n := e.Denial; !removed[n.ID] {
				_, err = p.svc.Unblock(ctx, unblockAction(a, *n))
				removed[n.ID] = err == nil
			}
			return "", err
		})
	})}
}

// denialEndText describes when a denial ends.
func denialEndText(until time.Time) string {
	if until.IsZero() {
		return untilUnblocked
	}
	return "until " + formatTime(until)
}

// forgetDialog skips the hosts that were seen since idleSince, unless that is zero.
func forgetDialog(p pane, hosts []admin.Enrolment, idleSince time.Time) dialog {
	return dialog{
		title:       "Forget " + countOf(len(hosts), "host") + "?",
		lines:       dialogText(hosts, enrolmentLine, "This removes a host's enrolment, approval and quota. It can enrol again. Revoked hosts and hosts with mail are skipped."),
		needsReason: true,
		onConfirm: p.submitWrite(func(ctx context.Context, action admin.Action, _ dialog) (result, error) {
			var all admin.HostsResult
			for batch := range slices.Chunk(hosts, relay.MaxForget) {
				a := admin.ForgetAction{Action: action, NotSeenSince: idleSince}
				for _, e := range batch {
					a.Keys = append(a.Keys, e.Key)
				}
				r, err := p.svc.Forget(ctx, a)
				if err != nil {
					return result{}, withProgress(err, all.Done, len(hosts))
				}
				all.Add(r.Outcomes...)
			}
			r := result{text: fmt.Sprintf("%d of %s forgotten", all.Done, countOf(len(hosts), "host"))}
			for i, o := range all.Outcomes {
				if !o.Done {
					r.lines = append(r.lines, "skipped "+hostName(hosts[i].Host)+": "+o.Problem)
				}
			}
			return r, nil
		}),
	}
}
