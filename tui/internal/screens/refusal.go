package screens

import (
	"cmp"
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newRefusal shows one refused push.
func newRefusal(r relay.Refusal) kit.Screen {
	itemID := func(r relay.Refusal) string { return r.ItemID }
	return kit.NewDetail(kit.DetailSpec[relay.Refusal]{
		Title: "refused push", Initial: &r, Removable: true, Lines: refusalLines,
		Actions: []kit.Action[relay.Refusal]{dismissAction(), traceAction(itemID), kit.Copy(itemID)},
	})
}

func refusalLines(e kit.Env, d kit.Detail[relay.Refusal]) []string {
	facts := append(e.Describer().Quarantined(admin.Quarantined{Kind: admin.QuarantineRefused, Refusal: &d.Value}), fact("key", d.Value.Sender.String()))
	if d.Removed {
		return e.DrawFacts(append(facts, fact("state", "dismissed and removed from the list")))
	}
	return e.DrawFacts(append(facts, fact("next step", "The sender received the error, and the item was not stored. To block the host, find it in Hosts (3).")))
}

func dismissAction() kit.Action[relay.Refusal] {
	return kit.Action[relay.Refusal]{Key: widget.Bind("dismiss", "d"), Many: true, Dialog: dismissDialog}
}

func dismissDialog(e kit.Env, list []relay.Refusal) kit.Dialog {
	line := func(r relay.Refusal) string {
		return fmt.Sprintf("%s from %s: %s", r.ItemID, cmp.Or(r.Name, r.Sender.Fingerprint()), r.Reason)
	}
	return kit.Dialog{
		Title: "Dismiss " + display.PluralOf(len(list), "refused push", "refused pushes") + "?",
		Lines: dialogText(list, line, "This deletes only the record of the refusal. No mail is affected, and new refusals still appear."),
		Apply: func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
			r, err := e.Service.Dismiss(ctx, admin.DismissAction{Action: a, IDs: kit.Map(list, func(r relay.Refusal) int64 { return r.ID })})
			text := fmt.Sprintf("dismissed %d of %d", r.Dismissed, len(list))
			if r.Dismissed < len(list) {
				text += ": the others no longer exist"
			}
			return kit.Result{Text: text}, err
		},
	}
}
