package screens

import (
	"context"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

func itemActions() []kit.Action[admin.Item] {
	isHeld := func(it admin.Item) bool { return it.Held != nil }
	return []kit.Action[admin.Item]{
		{Key: keyHold, Many: true, Dialog: holdDialog, Applies: func(it admin.Item) bool { return !isHeld(it) }},
		{Key: keyRelease, Many: true, Dialog: releaseDialog, Applies: isHeld},
		{Key: keyDiscard, Many: true, Dialog: discardDialog, Applies: isHeld},
	}
}

func holdDialog(e kit.Env, list []admin.Item) kit.Dialog {
	return kit.Dialog{
		Title:       "Hold " + display.Plural(len(list), "item") + "?",
		TakesAccess: true,
		Lines:       dialogText(list, itemLine, "Held items are not delivered. They still count against the quota and still expire. To undo this, release them in Quarantine (4)."),
		Reason:      kit.RequiredReason,
		Apply:       changeItems(e, relay.MailHold, list),
	}
}

func releaseDialog(e kit.Env, list []admin.Item) kit.Dialog {
	return kit.Dialog{
		Title: "Release " + display.Plural(len(list), "item") + "?",
		Lines: dialogText(list, itemLine, releaseEffect),
		Apply: changeItems(e, relay.MailRelease, list),
	}
}

const releaseEffect = "A released item moves to the end of its queue, and can be delivered again."

func discardDialog(e kit.Env, list []admin.Item) kit.Dialog {
	return kit.Dialog{
		Title:       "Discard " + display.Plural(len(list), "item") + "?",
		TakesAccess: true,
		Lines:       dialogText(list, itemLine, display.Agree(len(list), "The item is deleted, and its sender gets", "The items are deleted, and their senders get")+" a signed notice."),
		ConfirmWord: "discard",
		Reason:      kit.RequiredReason,
		Apply:       changeItems(e, relay.MailDiscardHeld, list),
	}
}

func itemLine(it admin.Item) string {
	return fmt.Sprintf("%s  from %s to %s", it.ID, hostName(it.Sender), hostName(it.TargetHost))
}

// changeItems applies op to the items in list. It refers to them by ItemRef, so later changes
// to the displayed list do not matter.
func changeItems(e kit.Env, op relay.MailOp, list []admin.Item) kit.Write {
	refs := kit.Map(list, func(it admin.Item) relay.ItemRef { return it.ItemRef })
	return func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
		r, err := workflow.ChangeItems(ctx, e.Service, op, admin.ItemAction{Action: a, Items: refs}, nil)
		switch at := slices.IndexFunc(r.Outcomes, func(o relay.Outcome) bool { return !o.Done }); {
		case err != nil:
			return kit.Result{}, stoppedAfter(err, r.Done, len(refs))
		case at >= 0: // the cause comes first, because the line may be cut
			return kit.Result{}, fmt.Errorf("%s: %s · %s", r.OutcomeText(r.Outcomes[at]), r.Outcomes[at].ID, r.Summary())
		case len(r.Outcomes) == 1 && r.Outcomes[0].Notice != "":
			return kit.Result{Text: r.Summary() + "; notice: " + describe.OutcomeText(r.Outcomes[0].Notice)}, nil
		}
		return kit.Result{Text: r.Summary()}, nil
	}
}
