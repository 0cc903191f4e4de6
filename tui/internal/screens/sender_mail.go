package screens

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

const (
	floodReason = "flood"
	// senderMailTimeout replaces kit.WriteTimeout, because a flood takes many requests.
	senderMailTimeout = 10 * time.Minute
)

// senderMailTexts describes each change to all mail of a sender.
var senderMailTexts = map[relay.MailOp]struct{ verb, past, mail, effect, confirmWord string }{
	relay.MailHold:        {"Hold", "held", "mail", "This includes receipts. Held items still count against the quota and still expire. Release or discard them in Quarantine (4).", ""},
	relay.MailDiscard:     {"Discard", "discarded", "mail", "This includes receipts. Queued and held items are deleted, and their sender is notified.", "yes"},
	relay.MailRelease:     {"Release", "released", "held mail", releaseEffect, ""},
	relay.MailDiscardHeld: {"Discard", "discarded", "held mail", "The items are deleted, and their sender is notified.", "discard"},
}

// senderMailDialog carries out a plan for all mail of the senders, in every queue.
func senderMailDialog(e kit.Env, senders []admin.Host, plan workflow.SenderMailPlan) kit.Dialog {
	texts, count := senderMailTexts[plan.Op], display.Plural(len(senders), "sender")
	d := kit.Dialog{Title: texts.verb + " all " + texts.mail + " from " + count + "?", Lines: []string{"", texts.effect}, ConfirmWord: texts.confirmWord, Timeout: senderMailTimeout}
	if plan.Op != relay.MailRelease {
		d.Reason = kit.RequiredReason
		d.TakesAccess = true
	}
	if plan.Block {
		d.Title = fmt.Sprintf("Block %s and %s all %s mail?", count, strings.ToLower(texts.verb), display.Agree(len(senders), "its", "their"))
		d.Lines = append(d.Lines, "To end the block early, use unblock (u) in Hosts (3).")
		d.Fields, d.Reason, d.Validate = []kit.Field{durationField}, blockReason, validWith(parseBlockEnd)
		texts.past = "blocked; " + texts.past
	}
	isHeldMail := plan.Op == relay.MailRelease || plan.Op == relay.MailDiscardHeld
	if !isHeldMail {
		d.Reason.Default = floodReason
	}
	dryRun := func(ctx context.Context, h admin.Host) (workflow.SenderMailResult, error) {
		trial := workflow.SenderMailPlan{Op: plan.Op, Block: plan.Block}
		trial.HostAction = admin.HostAction{Action: admin.Action{Actor: e.Actor, Reason: floodReason}, Key: h.Key, DryRun: true}
		return workflow.ChangeSenderMail(ctx, e.Service, trial, nil)
	}
	shown := map[admin.Host]int64{} // the dialog cannot be confirmed until Plan has filled this
	d.Plan = func(ctx context.Context) (lines []string, err error) {
		for _, h := range senders {
			r, err := dryRun(ctx, h)
			if err != nil {
				return nil, err
			}
			lines, shown[h] = append(lines, texts.verb+" "+r.Summary()+" from "+describe.HostLabel(h)), r.Items
		}
		return lines, nil
	}
	// Mail that was held since the plan was shown may have been held for another reason.
	checkNothingNew := func(ctx context.Context) error {
		for _, h := range senders {
			if r, err := dryRun(ctx, h); err != nil {
				return err
			} else if r.Items > shown[h] {
				return fmt.Errorf("nothing was changed, because more mail from %s was held meanwhile: check it, and try again", hostName(h))
			}
		}
		return nil
	}
	d.Apply = func(ctx context.Context, a admin.Action, f kit.Form) (kit.Result, error) {
		if isHeldMail {
			if err := checkNothingNew(ctx); err != nil {
				return kit.Result{}, err
			}
		}
		if plan.Block {
			plan.Until, _ = parseBlockEnd(f) // already validated
		}
		var lines []string
		for _, h := range senders {
			plan.HostAction = admin.HostAction{Action: a, Key: h.Key}
			r, err := workflow.ChangeSenderMail(ctx, e.Service, plan, nil)
			if err == nil || r.Block != nil || r.Items > 0 {
				lines = append(lines, hostName(h)+": "+texts.past+" "+r.Summary())
			}
			if err != nil && len(lines) > 0 {
				err = fmt.Errorf("%v; repeat for the rest · %s", err, strings.Join(lines, "; ")) // not wrapped; see stoppedAfter
			}
			if err != nil {
				return kit.Result{}, err
			}
		}
		return kit.Result{Text: display.Agree(len(lines), lines[0], texts.past+" the "+texts.mail+" of "+count)}, nil
	}
	return d.FocusOnReason()
}
