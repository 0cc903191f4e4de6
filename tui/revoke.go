package tui

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
)

func revokeDialog(p pane, hosts []admin.Enrolment) dialog {
	queued := int64(0)
	for _, e := range hosts {
		queued += e.Items
	}
	return dialog{
		title:       "Revoke " + countOf(len(hosts), "host") + " permanently?",
		lines:       dialogText(hosts, enrolmentLine, "A revoked key can never enrol again. Its queued mail ("+countOf(queued, "item")+") stays until it expires. For a temporary ban, use block (b)."),
		moreLines:   sentMailLines(p, hosts, "It is delivered unless it is held. To hold it, revoke as stolen (X)."),
		confirmWord: oneOrMany(hosts, confirmWordFor(cmp.Or(hosts[0].RotatedTo, hosts[0].Host)), fmt.Sprintf("revoke %d", len(hosts))),
		needsReason: true,
		onConfirm: p.submitWrite(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
			return applyToHosts(hosts, "revoked", func(e admin.Enrolment) (string, error) {
				r, err := p.svc.Revoke(ctx, admin.HostAction{Action: a, Key: e.Key})
				return hostOutcomeText(r, "revoked", "was already revoked"), err
			})
		}),
	}
}

func revokeStolenDialog(p pane, hosts []admin.Enrolment) dialog {
	d := revokeDialog(p, hosts)
	d.title = "Revoke " + countOf(len(hosts), "stolen host") + " and hold the sent mail?"
	d.moreLines = sentMailLines(p, hosts, "It moves to the quarantine.")
	d.onConfirm = p.submitWrite(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
		var lines []string
		done, err := applyToHosts(hosts, "revoked", func(e admin.Enrolment) (string, error) {
			r, err := p.svc.RevokeStolen(ctx, admin.HostAction{Action: a, Key: e.Key})
			if err == nil {
				lines = slices.Concat(lines, []string{hostText(r.Enrolment.Host) + ": held " + countOf(r.Held, "item") + " that it sent"}, r.Advice())
			}
			return hostOutcomeText(r.HostResult, "revoked", "was already revoked"), err
		})
		done.lines = append(done.lines, lines...)
		return done, err
	})
	return d
}

// sentMailLines returns a dialog.moreLines that counts the mail that the hosts have sent.
// effect says what happens to that mail.
func sentMailLines(p pane, hosts []admin.Enrolment, effect string) *func(context.Context) ([]string, error) {
	fetch := func(ctx context.Context) ([]string, error) {
		sent, counted := int64(0), map[admin.Host]bool{}
		for _, h := range hosts {
			e, err := p.svc.Enrolment(ctx, h.Key)
			if err != nil {
				return nil, err
			}
			if current := cmp.Or(e.RotatedTo, e.Host); !counted[current] {
				sent, counted[current] = sent+e.HistoryOrZero().SentItems, true
			}
		}
		if sent == 0 {
			return nil, nil
		}
		return []string{"", "Sent mail still on the relay: " + countOf(sent, "item") + ". " + effect}, nil
	}
	return &fetch
}
