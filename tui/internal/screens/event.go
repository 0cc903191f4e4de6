package screens

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newEvent shows an evidence event that cannot be projected. It needs no refresh,
// because the event changes only when the operator resolves it.
func newEvent(row evidence.Row) kit.Screen {
	return kit.NewDetail(kit.DetailSpec[evidence.Row]{
		Title: "event " + eventID(row), Initial: &row, Removable: true, Lines: eventLines, Actions: append(eventActions(), kit.Copy(eventID)),
	})
}

func eventActions() []kit.Action[evidence.Row] {
	return []kit.Action[evidence.Row]{{Key: keyResend, Many: true, Dialog: resendEventsDialog}, {Key: keyDiscard, Many: true, Dialog: discardEventsDialog}}
}

// eventID formats an event's ID as commands accept it.
func eventID(row evidence.Row) string { return strconv.FormatInt(row.ID, 10) }

func eventLines(e kit.Env, d kit.Detail[evidence.Row]) []string {
	row, event, when := d.Value, d.Value.Event, e.Describer().Time
	state := alarmIf(true, "state", "poison: it cannot be projected (copied to the sink). Fix the cause and resend it (s), or discard it (x).")
	if d.Removed {
		state = fact("state", "resolved and removed from the list")
	}
	lines := e.DrawFacts(factsOf(
		state,
		fact("reason", row.Reason),
		fact("attempts", humanize.Comma(int64(row.Attempts))),
		fact("last attempt", when(row.ClaimedAt)),
		fact("occurred", when(event.At)),
		fact("type", event.Type),
		fact("about", fmt.Sprintf("%s, sequence %d", event.Aggregate, event.AggregateSeq)),
		fact("deleted with", fenceText(event.Fence)),
		fact("class", string(event.Class)),
		fact("organisation", event.OrgID.String()),
		fact("event ID", event.ID.String()),
		fact("outbox ID", eventID(row)),
	))
	if len(event.Payload) == 0 || string(event.Payload) == "null" { // the admin API omitted the payload
		return lines
	}
	return slices.Concat(lines, []string{"", e.Heading("Payload")}, widget.WrapLines(prettyJSON(event.Payload), e.Width))
}

// fenceText describes an event's fence: the resource whose deletion stops the event's export.
func fenceText(f evidence.Fence) string {
	s := kit.Join(" ", string(f.Resource), f.ID)
	if f.Version != 0 {
		s += fmt.Sprintf(", version %d", f.Version)
	}
	return s
}

func resendEventsDialog(e kit.Env, list []evidence.Row) kit.Dialog {
	return kit.Dialog{
		Title: "Send " + display.Plural(len(list), "event") + " again?",
		Lines: dialogText(list, eventLine, display.Agree(len(list), "It is retried now, with its attempt count reset.", "They are retried now, with their attempt counts reset.")),
		Apply: resolveEvents(e, list, admin.EvidenceRequeue, "queued again"),
	}
}

func discardEventsDialog(e kit.Env, list []evidence.Row) kit.Dialog {
	return kit.Dialog{
		Title: "Discard " + display.Plural(len(list), "event") + "?", ConfirmWord: "discard", Reason: kit.RequiredReason,
		Lines: dialogText(list, eventLine, display.Agree(len(list), "The event is deleted and never reaches the evidence sink.", "The events are deleted and never reach the evidence sink.")),
		Apply: resolveEvents(e, list, admin.EvidenceDiscard, "discarded"),
	}
}

func eventLine(row evidence.Row) string {
	return fmt.Sprintf("%s  %s of %s", eventID(row), row.Event.Type, row.Event.Aggregate)
}

func resolveEvents(e kit.Env, list []evidence.Row, as, verb string) kit.Write {
	return func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
		return applyToEach(list, verb, "event", func(row evidence.Row) error {
			_, err := e.Service.ResolveEvidence(ctx, admin.EvidenceAction{Action: a, ID: row.ID, As: as})
			return err
		})
	}
}
