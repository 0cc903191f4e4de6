package screens

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// hostActions returns the actions on one or more hosts. typed is as for newHost.
func hostActions(typed string) []kit.Action[admin.Enrolment] {
	return []kit.Action[admin.Enrolment]{
		{Key: keyBlock, Many: true, Dialog: blockDialog},
		{Key: keyUnblock, Many: true, Dialog: unblockDialog, Applies: func(h admin.Enrolment) bool { return h.Denial != nil }, WhyNot: whyNotUnblock},
		{Key: keyRevoke, Many: true, Dialog: revocation{typed: typed}.dialog, Applies: func(h admin.Enrolment) bool { return !h.IsRevoked() || isKey(typed) },
			WhyNot: func(h admin.Enrolment) string { return hostName(h.Host) + " is already revoked" }},
		{Key: widget.Bind("watch", "W"), Many: true, Dialog: watchDialog, Applies: canWatch, WhyNot: whyNotWatch},
		{Key: widget.Bind("unwatch", "W"), Many: true, Dialog: unwatchDialog, Applies: isWatched},
		{Key: widget.Bind("revoke as stolen", "X"), Many: true, Rare: true, Dialog: revocation{typed: typed, stolen: true}.dialog},
		kit.Copy(hostID),
	}
}

func whyNotUnblock(h admin.Enrolment) string {
	if h.AccountBlocked {
		return "the host's account is blocked: unblock it in :accounts"
	}
	return hostName(h.Host) + " is not blocked"
}

// hostLine names a host in a dialog. An action on a former key applies to its host.
func hostLine(h admin.Enrolment) string {
	if h.RotatedTo.Key.IsZero() {
		return describe.HostLabel(h.Host)
	}
	return describe.HostLabel(h.RotatedTo) + ", formerly " + describe.HostLabel(h.Host)
}

func hostsOf(list []admin.Enrolment) []admin.Host {
	return kit.Map(list, func(h admin.Enrolment) admin.Host { return h.Host })
}

// changeHosts applies a change to each host. describeOne words the result for one host, and past for several.
func changeHosts(hosts []admin.Enrolment, describeOne func(admin.HostResult) string, past string, change func(wire.PublicKey) (admin.HostResult, error)) (kit.Result, error) {
	if len(hosts) == 1 {
		r, err := change(hosts[0].Key)
		return kit.Result{Text: describeOne(r)}, err
	}
	all, err := workflow.ChangeHosts(hostsOf(hosts), change, nil)
	return hostsResult(all, past), stoppedAfter(err, all.Done, len(hosts))
}

// hostsResult counts the hosts that were changed, and lists those that were not.
func hostsResult(all admin.HostsResult, past string) kit.Result {
	r := kit.Result{Text: fmt.Sprintf("%s %d of %s", past, all.Done, display.Plural(len(all.Outcomes), "host"))}
	for _, o := range all.Outcomes {
		if !o.Done {
			r.Lines = append(r.Lines, "skipped "+cmp.Or(o.Name, o.Key.Fingerprint())+": "+o.Problem)
		}
	}
	return r
}

const untilUnblocked = "until unblocked"

// durationField asks how long a block or denial lasts. Unlike the command, a dialog proposes an end.
var durationField = kit.Field{Label: "duration", Value: "24h", Hint: "1h, 24h, 7d or " + untilUnblocked, Required: true}

var blockReason = kit.Reason{Label: "reason", Hint: "for the relay log and the host", Required: true}

func blockDialog(e kit.Env, hosts []admin.Enrolment) kit.Dialog {
	return kit.Dialog{
		Title:       "Block " + display.Plural(len(hosts), "host") + "?",
		TakesAccess: true,
		Lines:       dialogText(hosts, hostLine, "A blocked host is disconnected and refused until the block ends or you unblock it (u). Its mail stays queued."),
		Fields:      []kit.Field{durationField},
		Reason:      blockReason,
		Validate:    validWith(parseBlockEnd),
		Apply: func(ctx context.Context, a admin.Action, f kit.Form) (kit.Result, error) {
			until, _ := parseBlockEnd(f) // already validated
			describeOne := func(r admin.HostResult) string { return describe.HostChange(r, "block") }
			return changeHosts(hosts, describeOne, "blocked", func(key wire.PublicKey) (admin.HostResult, error) {
				return e.Service.Block(ctx, admin.BlockAction{HostAction: admin.HostAction{Action: a, Key: key}, Until: until})
			})
		},
	}
}

// parseBlockEnd returns the end of the duration in durationField, counted from the moment
// of confirmation. It returns the zero time for a block with no end.
func parseBlockEnd(f kit.Form) (time.Time, error) {
	text := f.Value(durationField.Label)
	if strings.EqualFold(input.Trim(text), untilUnblocked) {
		return time.Time{}, nil
	}
	end, err := input.Future(text, f.Now)
	if err != nil {
		return time.Time{}, fmt.Errorf("duration is %s: %w, or %s", describe.Input(text), err, untilUnblocked)
	}
	return end.Truncate(time.Millisecond), nil
}

func unblockDialog(e kit.Env, hosts []admin.Enrolment) kit.Dialog {
	return kit.Dialog{
		Title: "Unblock " + display.Plural(len(hosts), "host") + "?",
		Lines: dialogText(hosts, hostLine, "This removes every denial of the host itself. A denial of its client ID stays; remove that in the deny list (d)."),
		More: func(ctx context.Context) (lines []string, err error) {
			for _, h := range hosts[:min(len(hosts), maxListedRows)] {
				denials, err := workflow.DenialsOf(ctx, e.Service, h.Host)
				if err != nil && !errors.Is(err, errkind.ErrNotFound) {
					return nil, err
				}
				for _, n := range denials {
					lines = append(lines, "- "+hostName(h.Host)+": "+describe.Denial(n))
				}
			}
			return lines, nil
		},
		Apply: func(ctx context.Context, a admin.Action, _ kit.Form) (r kit.Result, err error) {
			done := 0
			for _, h := range hosts {
				note, err := unblock(ctx, e.Service, a, h.Host)
				if errors.Is(err, errkind.ErrNotFound) && h.Denial.HostFP == "" {
					err = admin.ErrorOfKind(admin.Kind(err), hostName(h.Host)+" is denied by its client ID: remove that in the deny list (3, then d)")
				}
				switch {
				case errors.Is(err, errkind.ErrNotFound) && len(hosts) > 1:
					note = err.Error()
				case err != nil:
					return r, stoppedAfter(err, done, len(hosts))
				default:
					done++
				}
				r.Lines = append(r.Lines, kit.NonEmpty(note)...)
			}
			r.Text = "unblocked " + display.Agree(len(hosts), describe.HostLabel(hosts[0].Host), fmt.Sprintf("%d of %s", done, display.Plural(len(hosts), "host")))
			return r, nil
		},
	}
}

// unblock removes a host's own denials. The note says what still keeps it out, or is "".
func unblock(ctx context.Context, svc admin.API, a admin.Action, h admin.Host) (note string, err error) {
	denials, err := workflow.DenialsOf(ctx, svc, h)
	if err != nil {
		return "", err
	}
	if removed, err := workflow.RemoveDenials(ctx, svc, a, denials, false); err != nil {
		return "", stoppedAfter(err, len(removed), len(denials))
	}
	other, err := workflow.OtherBlock(ctx, svc, h)
	if err != nil || other == "" {
		return "", stoppedAfter(err, len(denials), len(denials))
	}
	return describe.HostLabel(h) + " is still " + other, nil
}

// forgetDialog skips the hosts that were seen since idleSince, unless that is zero.
func forgetDialog(e kit.Env, hosts []admin.Enrolment, idleSince time.Time) kit.Dialog {
	return kit.Dialog{
		Title:       "Forget " + display.Plural(len(hosts), "host") + "?",
		TakesAccess: true,
		Lines:       dialogText(hosts, hostLine, "This removes a host's enrolment, approval and quota. It can enrol again. Revoked hosts and hosts with mail are skipped."),
		Reason:      kit.RequiredReason,
		Apply: func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
			all, err := workflow.Forget(ctx, e.Service, admin.ForgetAction{Action: a, NotSeenSince: idleSince}, hostsOf(hosts), nil)
			return hostsResult(all, "forgot"), stoppedAfter(err, all.Done, len(hosts))
		},
	}
}
