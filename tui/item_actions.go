package tui

import (
	"context"
	"fmt"
	"slices"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/display"
)

// maxListedRows limits how many of the affected rows a dialog lists.
const maxListedRows = 6

func holdDialog(p pane, list []admin.Item) dialog {
	return dialog{
		title:       "Hold " + countOf(len(list), "item") + "?",
		lines:       dialogText(list, itemLine, "Held items are not delivered. They still count against the quota and still expire. To undo this, release them in Quarantine (4)."),
		needsReason: true,
		onConfirm:   submitItemAction(p, "held", list, p.svc.Hold),
	}
}

func releaseDialog(p pane, list []admin.Item) dialog {
	return dialog{
		title:     "Release " + countOf(len(list), "item") + "?",
		lines:     dialogText(list, itemLine, oneOrMany(list, "The item can be delivered again. It moves to the end of its queue with a new sequence number.", "The items can be delivered again. They move to the end of their queues with new sequence numbers.")),
		onConfirm: submitItemAction(p, "released", list, p.svc.Release),
	}
}

func discardDialog(p pane, list []admin.Item) dialog {
	return dialog{
		title:       "Discard " + countOf(len(list), "item") + "?",
		lines:       dialogText(list, itemLine, oneOrMany(list, "The item is deleted, and its sender gets", "The items are deleted, and their senders get")+" a signed notice."),
		confirmWord: "discard",
		needsReason: true,
		onConfirm:   submitItemAction(p, "discarded", list, p.svc.Discard),
	}
}

func oneOrMany[T any](list []T, one, many string) string {
	if len(list) == 1 {
		return one
	}
	return many
}

func itemLine(it admin.Item) string {
	return fmt.Sprintf("%s  from %s to %s", it.ID, hostName(it.Sender), hostName(it.TargetHost))
}

// dialogText lists the first rows of an action, counts the rest, and ends with the action's effect.
func dialogText[T any](list []T, line func(T) string, effect string) (lines []string) {
	for _, v := range list[:min(len(list), maxListedRows)] {
		lines = append(lines, line(v))
	}
	if n := len(list) - maxListedRows; n > 0 {
		lines = append(lines, "… and "+display.Count(n)+" more")
	}
	return append(lines, "", effect)
}

// submitItemAction returns an onConfirm function that applies call to the items in list. It
// refers to them by ItemRef, so later changes to the displayed list do not matter.
func submitItemAction(p pane, verb string, list []admin.Item, call func(context.Context, admin.ItemAction) (admin.ItemResult, error)) func(dialog) tea.Cmd {
	refs := make([]relay.ItemRef, len(list))
	names := map[relay.ItemRef]string{}
	for i, it := range list {
		refs[i] = it.ItemRef
		names[it.ItemRef] = fmt.Sprintf("%s to %s, seq %d", it.ID, hostName(it.TargetHost), it.Seq)
	}
	return p.submitWrite(func(ctx context.Context, a admin.Action, _ dialog) (done result, err error) {
		var r admin.ItemResult
		for batch := range slices.Chunk(refs, relay.MaxItems) {
			part, err := call(ctx, admin.ItemAction{Action: a, Items: batch})
			if err != nil {
				return done, withProgress(err, r.Done, len(refs))
			}
			r.Outcomes, r.Done, r.Failed, r.Later = append(r.Outcomes, part.Outcomes...), r.Done+part.Done, r.Failed+part.Failed, r.Later+part.Later
		}
		for _, o := range r.Outcomes {
			if o.Problem == relay.ProblemLater {
				done.remaining = append(done.remaining, refID(o.ItemRef))
			}
		}
		done.text, err = describeItemResult(verb, r, names)
		return done, err
	})
}

// describeItemResult summarises an action on items in one line. If any item failed, it
// returns an error that starts with the reason, because the line may be truncated.
func describeItemResult(verb string, r admin.ItemResult, names map[relay.ItemRef]string) (string, error) {
	text := verb + " " + countOf(r.Done, "item")
	notified, notices := 0, map[string]int{}
	for _, o := range r.Outcomes {
		if o.Done && o.Notice != "" {
			notices[o.Notice]++
			notified++
		}
	}
	for _, n := range []struct{ notice, one, many string }{
		{relay.NoticeQueued, "its sender will be notified", "the senders of %d will be notified"},
		{relay.NoticeNone, "no notice is needed", "%d need no notice"},
		{relay.NoticeBefore, "its sender was already notified", "the senders of %d were already notified"},
		{relay.NoticeNotEnrolled, "its sender is no longer enrolled", "the senders of %d are no longer enrolled"},
	} {
		switch c := notices[n.notice]; {
		case c == 1 && notified == 1:
			text += "; " + n.one
		case c > 0:
			text += "; " + fmt.Sprintf(n.many, c)
		}
	}
	if r.Later > 0 {
		text += fmt.Sprintf(", %s left: repeat the action for the rest", display.Count(r.Later))
	}
	if r.Failed == 0 {
		return text, nil
	}
	why, which := "not done", ""
	if at := slices.IndexFunc(r.Outcomes, func(o relay.Outcome) bool { return !o.Done && o.Problem != relay.ProblemLater }); at >= 0 {
		why, which = admin.OutcomeText(r.Outcomes[at].Problem), names[r.Outcomes[at].ItemRef]
	}
	if r.Failed > 1 {
		which += fmt.Sprintf(" and %d more", r.Failed-1)
	}
	return "", fmt.Errorf("%s: %s of %d · not done: %s", why, text, len(r.Outcomes), which)
}
