package screens

import (
	"cmp"
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// revocation is a way to revoke hosts.
type revocation struct {
	stolen bool   // also hold the mail that they have sent, and revoke their open invites
	typed  string // the text by which the operator named the one host, or ""
}

func isKey(text string) bool {
	_, err := wire.ParsePublicKey(text)
	return err == nil
}

func (v revocation) dialog(e kit.Env, hosts []admin.Enrolment) kit.Dialog {
	queued, current := int64(0), cmp.Or(hosts[0].RotatedTo, hosts[0].Host)
	for _, h := range hosts {
		queued += h.Items
	}
	title, sentMail := "Revoke "+display.Plural(len(hosts), "host")+" permanently?", "It is delivered unless it is held. To hold it, revoke as stolen (X)."
	if v.stolen {
		title, sentMail = "Revoke "+display.Plural(len(hosts), "stolen host")+" and hold the sent mail?", "It moves to the quarantine."
	}
	text := dialogText(hosts, hostLine, "A revoked key can never enrol again. Its queued mail ("+display.Plural(queued, "item")+") stays until it expires. For a temporary ban, use block (b).")
	if line := describe.Credentials(hosts); line != "" {
		text = append(text, "", "Note: "+line+".")
	}
	if line := describe.SignInHeirs(hosts); line != "" {
		text = append(text, "", "Note: "+line+".")
	}
	return kit.Dialog{
		Title:       title,
		TakesAccess: true,
		Lines:       text,
		More: func(ctx context.Context) ([]string, error) {
			lines, err := sentMailLines(ctx, e.Service, hosts, sentMail)
			if err == nil && v.stolen {
				lines = append(lines, workflow.PlanStolenInvites(ctx, e.Service, e.Actor, hosts)...)
			}
			return lines, err
		},
		ConfirmWord: display.Agree(len(hosts), typeable(current.Name, current.Fingerprint), fmt.Sprintf("revoke %d", len(hosts))),
		Reason:      kit.RequiredReason,
		Apply: func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
			var lines []string
			describeOne := func(r admin.HostResult) string { return describe.HostChange(r, "revoke") }
			r, err := changeHosts(hosts, describeOne, "revoked", func(key wire.PublicKey) (admin.HostResult, error) {
				done, notes, err := v.revoke(ctx, e.Service, a, key)
				for _, note := range notes {
					lines = append(lines, display.Agree(len(hosts), note, hostName(done.Enrolment.Host)+": "+note))
				}
				return done.HostResult, err
			})
			r.Lines = append(r.Lines, lines...)
			return r, err
		},
	}
}

// revoke revokes the host with this key. A key that the operator typed may be an earlier one, which
// the revocation must cover too.
func (v revocation) revoke(ctx context.Context, svc admin.API, a admin.Action, key wire.PublicKey) (r admin.StolenResult, notes []string, err error) {
	if isKey(v.typed) {
		h, err := workflow.Finder{Service: svc}.FindToRevoke(ctx, a, v.typed)
		if err != nil {
			return r, nil, err
		}
		key = h.Key
	}
	r, notes, err = workflow.Revoke(ctx, svc, admin.HostAction{Action: a, Key: key}, v.stolen)
	if !v.stolen {
		notes = kit.Map(notes, func(note string) string { return note + ": to hold any that are queued, revoke it as stolen (X)" })
	}
	if advice := r.Enrolment.CredentialAdvice(); advice != "" {
		notes = append(notes, advice)
	}
	return r, notes, err
}

// sentMailLines counts the mail that the hosts have sent. effect says what happens to that mail.
func sentMailLines(ctx context.Context, svc admin.API, hosts []admin.Enrolment, effect string) ([]string, error) {
	sent, counted := int64(0), map[admin.Host]bool{}
	for _, listed := range hosts {
		h, err := svc.Enrolment(ctx, listed.Key)
		if err != nil {
			return nil, err
		}
		if current := cmp.Or(h.RotatedTo, h.Host); !counted[current] {
			sent, counted[current] = sent+h.HistoryOrZero().SentItems, true
		}
	}
	if sent == 0 {
		return nil, nil
	}
	return []string{"", "Sent mail still on the relay: " + display.Plural(sent, "item") + ". " + effect}, nil
}
