package screens

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// reportsPresence is false for a relay of 0.12.0, which refuses the filters for presence and versions.
func reportsPresence(e kit.Env) bool { return e.Status.Hosts != nil }

const noPresenceText = "this relay does not report which hosts are online: upgrade it"

// shortOlderVersion is relay.VersionOlder in a narrow column.
const shortOlderVersion = "<=0.12.0"

func shortVersion(version string) string {
	return strings.Replace(version, relay.VersionOlder, shortOlderVersion, 1)
}

func isWatched(h admin.Enrolment) bool { return h.Watch != relay.Watch{} }

func canWatch(h admin.Enrolment) bool { return h.State != "" && !isWatched(h) }

func whyNotWatch(h admin.Enrolment) string {
	if !h.RevokedAt.IsZero() || !h.LeftAt.IsZero() || h.EnrolledAt.IsZero() {
		return "only an enrolled host that is not revoked can be watched"
	}
	return noPresenceText
}

var watchField = kit.Field{Label: "alert after", Default: display.Duration(relay.MinWatchAfter), Hint: "such as 30m, 2h or 1d"}

func watchDialog(e kit.Env, hosts []admin.Enrolment) kit.Dialog {
	return kit.Dialog{
		Title:    "Watch " + display.Plural(len(hosts), "host") + "?",
		Lines:    dialogText(hosts, hostLine, "The relay sends an alert if a watched host stays offline for this long. Press W again to end the watch."),
		Fields:   []kit.Field{watchField},
		Reason:   kit.OptionalReason,
		Validate: validWith(parseWatch),
		Apply: func(ctx context.Context, a admin.Action, f kit.Form) (kit.Result, error) {
			w, err := parseWatch(f)
			if err != nil {
				return kit.Result{}, err
			}
			return setWatches(ctx, e.Service, a, hosts, w, "watching")
		},
	}
}

func parseWatch(f kit.Form) (relay.Watch, error) {
	text := f.Value(watchField.Label)
	after, err := input.Duration(text, 0)
	switch {
	case err != nil:
		return relay.Watch{}, fmt.Errorf("the time is %s: %w", describe.Input(text), err)
	case after < relay.MinWatchAfter:
		return relay.Watch{}, fmt.Errorf("the time must be at least %s", watchField.Default)
	}
	return relay.Watch{AfterSeconds: int64(after.Seconds())}, nil
}

func unwatchDialog(e kit.Env, hosts []admin.Enrolment) kit.Dialog {
	return kit.Dialog{
		Title:  "Stop watching " + display.Plural(len(hosts), "host") + "?",
		Lines:  dialogText(hosts, hostLine, "The relay sends no alert when a host that is not watched goes offline."),
		Reason: kit.OptionalReason,
		Apply: func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
			return setWatches(ctx, e.Service, a, hosts, relay.Watch{}, "stopped watching")
		},
	}
}

func setWatches(ctx context.Context, svc admin.API, a admin.Action, hosts []admin.Enrolment, w relay.Watch, past string) (kit.Result, error) {
	describeOne := func(r admin.HostResult) string { return describe.WatchChange(r, w) }
	return changeHosts(hosts, describeOne, past, func(key wire.PublicKey) (admin.HostResult, error) {
		return svc.SetWatch(ctx, admin.WatchAction{HostAction: admin.HostAction{Action: a, Key: key}, Watch: w})
	})
}

// conditionHosts lists the hosts that a condition is about.
func conditionHosts(title, state string) kit.ListSpec[admin.Enrolment] {
	spec := hostsView{state: state}.spec(kit.Env{})
	spec.Title, spec.Summary, spec.Views = title, nil, nil
	return spec
}

func newAwayHosts() kit.Screen { return kit.NewList(conditionHosts("Away", stateAway), "") }

// newUnconfirmedHosts lists the hosts that have not collected mail since a rekey, with the command that they need.
func newUnconfirmedHosts(conditionID string) kit.Screen {
	spec := conditionHosts("Unconfirmed", stateUnconfirmed)
	spec.Caption, spec.Empty = "hosts that have not confirmed the key", "every host has confirmed the relay's key"
	spec.Summary = func(_ context.Context, e kit.Env) (describe.Facts, error) {
		return describe.Facts{fact("", "On each of these hosts, run:"), {Value: confirmKeyCommand(e), Severity: health.Warning}}, nil
	}
	spec.Actions = slices.Insert(spec.Actions, 0,
		kit.Action[admin.Enrolment]{Key: widget.Bind("copy the command", "c"), NoRow: true,
			Run: func(e kit.Env, _ admin.Enrolment) kit.Effect { return kit.Effect{Copy: confirmKeyCommand(e)} }},
		asks[admin.Enrolment](keyAcknowledge, func(e kit.Env) kit.Dialog { return acknowledgeDialog(e, conditionID) }))
	return kit.NewList(spec, "")
}

func confirmKeyCommand(e kit.Env) string {
	return admin.ConfirmKeyCommand(cmp.Or(e.Status.Setup, &admin.Setup{}).PublicURL, e.Status.Fingerprint)
}
