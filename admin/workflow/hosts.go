package workflow

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ChangeHosts calls change for each host, and stops at the first error. It skips a host that is
// not enrolled. One that is already in the requested state counts as done, so an interrupted
// change can be repeated.
func ChangeHosts(hosts []admin.Host, change func(wire.PublicKey) (admin.HostResult, error), progress func(done int)) (all admin.HostsResult, err error) {
	for i, h := range hosts {
		report(progress, i)
		switch r, err := change(h.Key); {
		case errors.Is(err, errkind.ErrNotFound):
			all.Add(relay.HostOutcome{Key: h.Key, Name: h.Name, Problem: relay.ProblemNotEnrolled})
		case err != nil:
			return all, err
		default: // the host may have a new key or name by now
			all.Add(relay.HostOutcome{Key: r.Enrolment.Key, Name: r.Enrolment.Name, Done: true})
		}
	}
	return all, nil
}

// Forget is admin.API.Forget for any number of hosts, which replace a.Keys.
func Forget(ctx context.Context, svc admin.API, a admin.ForgetAction, hosts []admin.Host, progress func(done int)) (all admin.HostsResult, err error) {
	for batch := range slices.Chunk(hosts, relay.MaxForget) {
		report(progress, len(all.Outcomes))
		a.Keys = nil
		for _, h := range batch {
			a.Keys = append(a.Keys, h.Key)
		}
		r, err := svc.Forget(ctx, a)
		if err != nil {
			return all, err
		}
		all.Add(r.Outcomes...)
	}
	return all, nil
}

// Revoke revokes one host and, if it was stolen, its open invites, and holds the mail that it has sent.
// The notes say what has happened to its mail and invites, and what is left to do.
func Revoke(ctx context.Context, svc admin.API, a admin.HostAction, stolen bool) (r admin.StolenResult, notes []string, err error) {
	if !stolen {
		r.HostResult, err = svc.Revoke(ctx, a)
		if n := r.Enrolment.HistoryOrZero().SentItems; n > 0 {
			notes = []string{fmt.Sprintf("the relay still has %s from %s", display.Plural(n, "item"), describe.HostLabel(r.Enrolment.Host))}
		}
		return r, notes, err
	}
	if r, err = svc.RevokeStolen(ctx, a); err != nil {
		return r, nil, err
	}
	verb := "held"
	if a.DryRun {
		verb = "would hold"
	}
	held := fmt.Sprintf("%s %s that it sent: see agentmbx relay admin quarantine", verb, display.Plural(r.Held, "item"))
	return r, append([]string{held}, describe.StolenAdvice(r)...), nil
}

// PlanStolenInvites returns lines that say what revoking the hosts as stolen would do to their invites.
// A failure is one of the lines, because it must not prevent the revocation.
func PlanStolenInvites(ctx context.Context, svc admin.API, actor string, hosts []admin.Enrolment) (lines []string) {
	for _, h := range hosts {
		r, err := svc.RevokeStolen(ctx, admin.HostAction{Action: admin.Action{Actor: actor, Reason: "plan"}, Key: h.Key, DryRun: true})
		if err != nil {
			return append(lines, "the open invites cannot be listed: "+err.Error())
		}
		for _, note := range describe.StolenInviteNotes(r) {
			lines = append(lines, describe.HostLabel(h.Host)+": "+note)
		}
	}
	return lines
}

// decisionBatch keeps a request with long host names within the size limit of the admin API.
const decisionBatch = 100

// Decide puts any number of hosts into the state relay.StateApproved or relay.StateRejected. If
// one of them is unknown, it changes none. After any other error, the result has those that
// were changed.
func Decide(ctx context.Context, svc admin.API, state string, a admin.ApprovalAction) (admin.ApprovalResult, error) {
	decide := svc.Reject
	if state == relay.StateApproved {
		decide = svc.Approve
	}
	if len(a.Hosts) <= decisionBatch {
		return decide(ctx, a)
	}
	all := admin.ApprovalResult{DryRun: a.DryRun}
	if check := a; !a.DryRun {
		check.DryRun = true
		if _, err := Decide(ctx, svc, state, check); err != nil {
			return all, err
		}
	}
	for batch := range slices.Chunk(a.Hosts, decisionBatch) {
		part := a
		part.Hosts, part.Names = batch, maps.Clone(a.Names)
		maps.DeleteFunc(part.Names, func(key wire.PublicKey, _ string) bool { return !slices.Contains(batch, key.String()) })
		r, err := decide(ctx, part)
		if err != nil && len(all.Hosts) > 0 && !a.DryRun {
			return all, fmt.Errorf("stopped after %d of %s: %v", len(all.Hosts), display.Plural(len(a.Hosts), "host"), err) // not wrapped: its kind would imply that nothing changed
		} else if err != nil {
			return all, err
		}
		all.Hosts = append(all.Hosts, r.Hosts...)
	}
	return all, nil
}
