package admincmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// blockMailOutput is what `hosts block --json` prints with --hold or --discard.
type blockMailOutput struct {
	admin.HostResult
	Mail workflow.SenderMailResult `json:"mail"`
}

// changeSenderMail counts a sender's mail, asks once, and carries out p. action supplies the wording.
func changeSenderMail(ctx context.Context, e cmdutil.Streams, svc admin.API, f *cmdutil.ActionFlags, action itemAction, sender string, p workflow.SenderMailPlan) (*cmdutil.Result, error) {
	// A revoked host may still have mail, so its name must not select a live namesake.
	find := finder(e, svc)
	find.Applicants, find.Revoked, find.AnyKey = true, !p.Block, true
	h, err := find.Find(ctx, sender)
	if err != nil {
		return nil, err
	}
	p.HostAction = admin.HostAction{Action: f.Action(), Key: h.Key, DryRun: true}
	run := func(title string, total int64) (workflow.SenderMailResult, error) {
		show, finish := cmdutil.ProgressBar(e, title)
		defer finish()
		return workflow.ChangeSenderMail(ctx, svc, p, func(done int64) { show("items", done, max(done, total)) })
	}
	r, err := run("count", h.HistoryOrZero().SentItems)
	if err != nil {
		return nil, err
	}
	plan := fmt.Sprintf("%s all %s mail from %s", action.verb, action.selects, describe.HostLabel(h.Host))
	if p.Block {
		plan = fmt.Sprintf("block %s %s, and %s all mail and receipts from it", describe.HostLabel(h.Host), untilText(p.Until, "unblocked"), action.verb)
	}
	if err := f.Confirm(e, plan+": now "+r.Summary(), strings.Fields(action.confirmWord)...); err != nil {
		return nil, err
	}
	if !f.DryRun {
		p.DryRun = false
		r, err = run(action.verb, r.Items)
	}
	if err != nil && r.Block == nil && r.Items == 0 {
		return nil, err
	} else if err != nil {
		err = errkind.With(errkind.ErrFailed, fmt.Errorf("not all mail was %s: %w; the command is safe to repeat", action.past, err))
	}
	done := f.Would(action.past, action.verb) + " " + r.Summary()
	if !p.Block {
		return cmdutil.Lines(r, done).StoppedBy(err), nil
	}
	lines := []string{describe.HostChange(*r.Block, "block"), done, "the host is notified once it is unblocked",
		"before you unblock it, its owner can empty its outbox with agentmbx cancel --all"}
	if action.verb == holdAction.verb {
		lines[2] = fmt.Sprintf("next: agentmbx relay admin quarantine release --sender %s --reason TEXT, or discard in place of release", h.Fingerprint)
		lines[3] += " --no-stop" // a stop would close the mail that is released
	}
	if f.DryRun || r.Items == 0 {
		lines = lines[:2]
	}
	return cmdutil.Advice(blockMailOutput{*r.Block, r}, lines...).StoppedBy(err), nil
}
