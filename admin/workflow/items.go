package workflow

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// ItemsResult is the result of [ChangeItems].
type ItemsResult struct {
	admin.ItemResult
	Unknown  int `json:"unknown"`   // items of a failed call, which may have been applied
	NotTried int `json:"not_tried"` // items of a rejected call and of all later batches
	Batches  int `json:"-"`

	change itemChange
}

type itemChange struct {
	verb, past string
	apply      func(admin.API, context.Context, admin.ItemAction) (admin.ItemResult, error)
}

var itemChanges = map[relay.MailOp]itemChange{
	relay.MailHold:        {"hold", "held", admin.API.Hold},
	relay.MailRelease:     {"release", "released", admin.API.Release},
	relay.MailDiscardHeld: {"discard", "discarded", admin.API.Discard},
}

// ChangeItems applies relay.MailHold, relay.MailRelease or relay.MailDiscardHeld to any number of
// items, in queue order and in batches. The error is that of a call; [ItemsResult.Err] reports
// the items that the relay did not change.
func ChangeItems(ctx context.Context, svc admin.API, op relay.MailOp, a admin.ItemAction, progress func(done int)) (ItemsResult, error) {
	r := ItemsResult{ItemResult: admin.ItemResult{Outcomes: []relay.Outcome{}, DryRun: a.DryRun}, change: itemChanges[op]}
	if r.change.apply == nil {
		return r, errkind.Errorf(errkind.ErrBadRequest, "%q does not apply to single items", op)
	}
	total := len(a.Items)
	for rest := slices.SortedFunc(slices.Values(a.Items), relay.ItemRef.Compare); len(rest) > 0; r.Batches++ {
		report(progress, total-len(rest))
		a.Items = rest[:min(len(rest), relay.MaxItems)]
		part, err := r.change.apply(svc, ctx, a)
		seen := 0
		if err == nil {
			if seen = r.addOutcomes(part.Outcomes); seen == 0 {
				err = errors.New("the relay deferred all of the items")
			}
		}
		if err != nil {
			r.NotTried = len(rest)
			if admin.Kind(err) == "" {
				r.Unknown, r.NotTried = len(a.Items), len(rest)-len(a.Items)
			}
			if done := total - len(rest); done > 0 {
				err = fmt.Errorf("%w; %d of %s %s processed before the error", err, done, display.Plural(total, "item"), display.Agree(done, "was", "were"))
			}
			return r, err
		}
		rest = rest[seen:]
	}
	return r, nil
}

// addOutcomes records outcomes and returns how many it recorded. It skips items that the
// relay deferred to another call, which always come last.
func (r *ItemsResult) addOutcomes(outcomes []relay.Outcome) (n int) {
	for _, o := range outcomes {
		switch {
		case o.Problem == relay.ProblemLater:
			continue
		case o.Done:
			r.Done++
		default:
			r.Failed++
		}
		r.Outcomes = append(r.Outcomes, o)
		n++
	}
	return n
}

func (r ItemsResult) countGone() (n int) {
	for _, o := range r.Outcomes {
		if !o.Done && o.Problem == relay.ProblemGone {
			n++
		}
	}
	return n
}

func (r ItemsResult) verb() string {
	if r.DryRun {
		return "would " + r.change.verb
	}
	return r.change.past
}

// Summary returns a line such as "held 2 of 3 items; 1 gone".
func (r ItemsResult) Summary() string {
	text := fmt.Sprintf("%s %d of %s", r.verb(), r.Done, display.Plural(r.Done+r.Failed+r.Unknown+r.NotTried, "item"))
	gone := r.countGone()
	for _, c := range []struct {
		n    int
		what string
	}{{gone, "gone"}, {r.Failed - gone, "refused"}, {r.Unknown, "unknown"}, {r.NotTried, "not tried"}} {
		if c.n > 0 {
			text += fmt.Sprintf("; %d %s", c.n, c.what)
		}
	}
	return text
}

// OutcomeText describes one of r.Outcomes.
func (r ItemsResult) OutcomeText(o relay.Outcome) string {
	switch {
	case !o.Done:
		return "not " + r.change.past + ": " + describe.OutcomeText(o.Problem)
	case o.NewSeq > 0:
		return fmt.Sprintf("%s as %d", r.verb(), o.NewSeq)
	case o.Notice != "":
		return fmt.Sprintf("%s, notice: %s", r.verb(), describe.OutcomeText(o.Notice))
	}
	return r.verb()
}

// Err returns an error if the relay did not change an item. If it changed none, the error is
// errkind.ErrNotFound or errkind.ErrRefused.
func (r ItemsResult) Err() error {
	refused := slices.IndexFunc(r.Outcomes, func(o relay.Outcome) bool { return !o.Done && o.Problem != relay.ProblemGone })
	switch {
	case r.Failed == 0:
		return nil
	case r.Done > 0:
		return fmt.Errorf("%d of %s %s not %s", r.Failed, display.Plural(r.Done+r.Failed, "item"), display.Agree(r.Failed, "was", "were"), r.change.past)
	case refused < 0:
		return errkind.Errorf(errkind.ErrNotFound, "%s gone: nothing was done; list the items again", display.PluralOf(r.Failed, "item is", "items are"))
	}
	return errkind.Errorf(errkind.ErrRefused, "none of the items was %s: %s", r.change.past, describe.OutcomeText(r.Outcomes[refused].Problem))
}
