package tui

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

// Keys of the Enrolments screen.
var (
	forgetKey  = bind("forget", "f")
	notSeenKey = bind("not seen for", "n")
)

// notSeenDays filters enrolments by how long they have been idle; 0 is no filter.
type notSeenDays int

func (d notSeenDays) next() notSeenDays {
	steps := []notSeenDays{0, 7, 30, 90, 365}
	return steps[(slices.Index(steps, d)+1)%len(steps)]
}

func (d notSeenDays) since(now time.Time) time.Time {
	if d == 0 {
		return time.Time{}
	}
	return now.UTC().AddDate(0, 0, -int(d))
}

// describe adds the filter to a list's caption and to the text of an empty list.
func (d notSeenDays) describe(caption, empty string) (string, string) {
	if d == 0 {
		return caption, empty
	}
	return fmt.Sprintf("not seen for %dd: %s", d, caption), fmt.Sprintf("no matching host has been idle for %d days", d)
}

// forgetDialog skips the hosts that were seen since idleSince, unless that is zero.
func (p pane) forgetDialog(hosts []admin.Enrolment, idleSince time.Time) dialog {
	return dialog{
		title:  "Forget " + counted(int64(len(hosts)), "host") + "?",
		lines:  append(hostLines(hosts), "", "This removes a host's enrolment, approval and quota. It can enrol again. Revoked hosts and hosts with mail are skipped."),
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
			r := result{text: fmt.Sprintf("%d of %s forgotten", all.Done, counted(int64(len(hosts)), "host"))}
			for i, o := range all.Outcomes {
				if !o.Done {
					r.lines = append(r.lines, "skipped "+hostName(hosts[i].Host)+": "+o.Problem)
				}
			}
			return r, nil
		}),
	}
}
