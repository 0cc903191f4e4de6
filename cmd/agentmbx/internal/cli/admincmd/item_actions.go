package admincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/display"
)

// itemAction describes a command that changes queued items.
type itemAction struct {
	verb, past  string
	short, long string
	confirmWord string       // the word to type at the prompt; "" accepts y
	senderOp    relay.MailOp // the change that --sender makes
	selects     string       // the state of the items that it changes
	needsReason bool         // --reason is required
	apply       func(admin.API, context.Context, admin.ItemAction) (admin.ItemResult, error)
}

var (
	holdAction = itemAction{
		verb: "hold", past: "held", needsReason: true,
		short: "Move queued items to the quarantine",
		long: `Move queued items to the quarantine. Held items are not delivered until you release
them. They still count against the quota and still expire.`,
		apply: admin.API.Hold, senderOp: relay.MailHold, selects: "queued",
	}
	releaseAction = itemAction{
		verb: "release", past: "released",
		short: "Return held items to the end of their queues",
		long: `Return held items to the end of their queues. Each item gets a new SEQ, which is
printed.`,
		apply: admin.API.Release, senderOp: relay.MailRelease, selects: "held",
	}
	discardAction = itemAction{
		verb: "discard", past: "discarded", confirmWord: "discard", needsReason: true,
		short: "Delete held items permanently and notify their senders",
		long: `Delete held items permanently. Each sender is notified that its mail was discarded.
Only held items can be discarded.`,
		apply: admin.API.Discard, senderOp: relay.MailDiscardHeld, selects: "held",
	}
)

// bulkExitHelp describes the confirmation and exit codes of a bulk action.
const bulkExitHelp = `The command prints its plan and asks for confirmation, unless you pass --yes.
Exit codes:

  0  all were changed
  1  only some were changed, or the command failed partway (for example, the disk
     filled or the relay stopped); the last line of output has the count
  2  nothing was changed, because of invalid input, or no terminal and no --yes
  3  nothing was changed, because the relay refused
  4  nothing was changed, because none of them exists`

func newItemAction(e cmdutil.Streams, parent string, action itemAction) *cobra.Command {
	line := fmt.Sprintf("  agentmbx relay admin %s %s", parent, action.verb)
	source := "quarantine list --kind held"
	if action.verb == holdAction.verb {
		source = "items list --sender desktop"
	} else if parent == "items" {
		action.long += "\n\nPrefer \"agentmbx relay admin quarantine " + action.verb + "\", which does the same."
	}
	cmd := &cobra.Command{
		Use:   action.verb + " {TARGET SEQ... | --sender HOST | -}",
		Short: action.short,
		Long: action.long + `

With --sender, all ` + action.selects + ` mail from that host is ` + action.past + `, in every queue and under its
former keys too. --dry-run then only counts it, and finding none is not an error.

With -, up to 100,000 items are read from stdin, as a list prints them with --json-lines.
If a line is malformed, nothing is changed. An item that no longer exists under its ID
is reported as gone and skipped.

Items are processed in queue order, in transactions of at most 500 items and 8 MiB.
--dry-run rolls back each batch before the next, so later batches may have a different
result in a real run.

` + bulkExitHelp,
		Example: line + ` laptop 17 --reason "owner's request" --yes
` + line + ` --sender desktop --reason "mail loop" --yes
  agentmbx relay admin ` + source + ` --json-lines | ` + line[2:] + ` - --reason "mail loop" --yes`,
	}
	sender := cmd.Flags().String("sender", "", action.verb+" all "+action.selects+" mail from this `host`")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if !cmd.Flags().Changed("sender") {
			return refArgs(cmd, args)
		}
		if len(args) > 0 {
			return errors.New("--sender selects the items: pass no TARGET, SEQ or - with it")
		}
		return nil
	}
	f := cmdutil.BindAction(cmd, action.needsReason)
	var refs []relay.ItemRef
	cmdutil.Check(cmd, func(args []string) (err error) {
		if len(args) == 0 || args[0] != "-" {
			return nil
		}
		if cmdutil.Interactive(e.In) {
			return errkind.Usage(errors.New("stdin is a terminal: with -, pipe in the output of items list --json-lines"))
		}
		refs, err = readRefs(e.In)
		return err
	})
	return onRelay(e, cmd).Run(func(ctx context.Context, svc admin.API, args []string) (err error) {
		if len(args) == 0 {
			r, err := changeSenderMail(ctx, e, svc, f, action, *sender, admin.SenderMailPlan{Op: action.senderOp})
			writeErr := r.Write(e, f.JSON) // a partial result is printed too
			return cmp.Or(err, writeErr)
		}
		var gone []relay.Outcome
		if args[0] != "-" {
			if refs, gone, err = resolveRefs(ctx, e, svc, args); err != nil {
				return err
			}
		}
		return runItemAction(ctx, e, svc, action, f, refs, gone)
	})
}

// itemsOutput is what item actions print with --json.
type itemsOutput struct {
	admin.ItemResult
	Unknown  int `json:"unknown"`   // items of a failed call, which may have been applied
	NotTried int `json:"not_tried"` // items of a rejected call and of all later batches
	batches  int
}

func runItemAction(ctx context.Context, e cmdutil.Streams, svc admin.API, action itemAction, f *cmdutil.ActionFlags, refs []relay.ItemRef, gone []relay.Outcome) error {
	result := itemsOutput{ItemResult: admin.ItemResult{Outcomes: append([]relay.Outcome{}, gone...), Failed: len(gone), DryRun: f.DryRun}}
	slices.SortFunc(refs, relay.ItemRef.Compare) // preserves mail order across batches
	var failed error
	if len(refs) > 0 {
		printItemPlan(e, action, f, refs)
		if err := f.Ask(e, strings.Fields(action.confirmWord)...); err != nil {
			return err
		}
		failed = applyInBatches(ctx, e, svc, action, f, refs, &result)
	}
	if f.DryRun && result.batches > 1 {
		fmt.Fprintf(e.Err, "the dry run used %d batches of at most %d items and %d MiB, each rolled back before the next: later batches may differ in a real run\n",
			result.batches, relay.MaxItems, relay.MaxActionBytes>>20)
	}
	total := len(refs) + len(gone)
	if failed != nil && len(result.Outcomes) == 0 {
		return failed
	}
	printErr := printItemResult(e, action, f, result, total)
	itemErr := itemResultError(result.ItemResult, action.past)
	return cmp.Or(printErr, failed, itemErr)
}

// printItemPlan prints the number of affected items and lists the first few.
func printItemPlan(e cmdutil.Streams, action itemAction, f *cmdutil.ActionFlags, refs []relay.ItemRef) {
	const shown = 10
	targets := map[any]bool{}
	for _, r := range refs {
		targets[r.Target] = true
	}
	fmt.Fprintf(e.Err, "%s %s in %s%s\n", action.verb, display.Plural(len(refs), "item"), display.Plural(len(targets), "queue"), f.ReasonSuffix())
	_ = cmdutil.PrintTable(e.Err, "", refs[:min(len(refs), shown)], func(r relay.ItemRef) []string { // like all messages on stderr, it may fail
		return []string{"  " + r.Target.Fingerprint(), fmt.Sprint(r.Seq), r.ID}
	})
	if more := len(refs) - shown; more > 0 {
		fmt.Fprintf(e.Err, "  and %d more\n", more)
	}
}

// applyInBatches applies action to refs, at most relay.MaxItems per call.
func applyInBatches(ctx context.Context, e cmdutil.Streams, svc admin.API, action itemAction, f *cmdutil.ActionFlags, refs []relay.ItemRef, result *itemsOutput) error {
	show, finish := cmdutil.ProgressBar(e, action.verb)
	defer finish()
	total := len(refs)
	for len(refs) > 0 {
		show("items", int64(total-len(refs)), int64(total))
		part := refs[:min(len(refs), relay.MaxItems)]
		r, err := action.apply(svc, ctx, admin.ItemAction{Action: f.Action(), Items: part, DryRun: f.DryRun})
		seen := 0
		if err == nil {
			if seen = result.addOutcomes(r.Outcomes); seen == 0 {
				err = errors.New("the relay deferred all of the items")
			}
		}
		if err != nil {
			result.NotTried = len(refs)
			if admin.Kind(err) == "" {
				result.Unknown, result.NotTried = len(part), len(refs)-len(part)
			}
			err = errkind.FromAdmin(err)
			if done := total - len(refs); done > 0 {
				err = errkind.With(errkind.Of(err), fmt.Errorf("%w; %d of %d items were processed before the error", err, done, total))
			}
			return err
		}
		result.batches++
		refs = refs[seen:]
	}
	return nil
}

// addOutcomes records outcomes and returns how many it recorded. It skips items that the
// relay deferred to another call, which always come last.
func (out *itemsOutput) addOutcomes(outcomes []relay.Outcome) (n int) {
	for _, o := range outcomes {
		switch {
		case o.Problem == relay.ProblemLater:
			continue
		case o.Done:
			out.Done++
		default:
			out.Failed++
		}
		out.Outcomes = append(out.Outcomes, o)
		n++
	}
	return n
}

// maxListedOutcomes is the most outcomes to list in full. Above it, only failures are listed.
const maxListedOutcomes = 50

func printItemResult(e cmdutil.Streams, action itemAction, f *cmdutil.ActionFlags, r itemsOutput, total int) error {
	if f.JSON {
		return cmdutil.PrintJSON(e.Out, r)
	}
	w := cmdutil.NewTable(e.Out)
	for _, o := range r.Outcomes {
		if !o.Done || total <= maxListedOutcomes {
			fmt.Fprintln(w, cmdutil.TableRow(o.Target.Fingerprint(), fmt.Sprint(o.Seq), o.ID, outcomeText(action, f, o)))
		}
	}
	if err := w.Flush(); err != nil {
		return err
	}
	text := fmt.Sprintf("%s %d of %s", f.Would(action.past, action.verb), r.Done, display.Plural(total, "item"))
	gone := countGone(r.ItemResult)
	for _, c := range []struct {
		n    int
		what string
	}{{gone, "gone"}, {r.Failed - gone, "refused"}, {r.Unknown, "unknown"}, {r.NotTried, "not tried"}} {
		if c.n > 0 {
			text += fmt.Sprintf("; %d %s", c.n, c.what)
		}
	}
	_, err := fmt.Fprintln(e.Out, text)
	return err
}

// outcomeText describes the result for one item.
func outcomeText(action itemAction, f *cmdutil.ActionFlags, o relay.Outcome) string {
	switch {
	case !o.Done:
		return "not " + action.past + ": " + admin.OutcomeText(o.Problem)
	case o.NewSeq > 0:
		return fmt.Sprintf("%s as %d", f.Would(action.past, action.verb), o.NewSeq)
	case o.Notice != "":
		return fmt.Sprintf("%s, notice: %s", f.Would(action.past, action.verb), admin.OutcomeText(o.Notice))
	}
	return f.Would(action.past, action.verb)
}

func countGone(r admin.ItemResult) (n int) {
	for _, o := range r.Outcomes {
		if !o.Done && o.Problem == relay.ProblemGone {
			n++
		}
	}
	return n
}

// itemResultError returns an error with an exit code if any item failed (see bulkExitHelp).
func itemResultError(r admin.ItemResult, past string) error {
	gone := countGone(r)
	switch {
	case r.Failed == 0:
		return nil
	case r.Done > 0:
		return fmt.Errorf("%d of %d items were not %s", r.Failed, r.Done+r.Failed, past)
	case gone == r.Failed:
		return errkind.NotFound(fmt.Errorf("%s gone: nothing was done; list the items again", display.PluralOf(gone, "item is", "items are")))
	}
	return errkind.Refused(fmt.Errorf("none of the items was %s: %s", past, firstProblem(r)))
}

func firstProblem(r admin.ItemResult) string {
	for _, o := range r.Outcomes {
		if !o.Done && o.Problem != relay.ProblemGone {
			return admin.OutcomeText(o.Problem)
		}
	}
	return relay.ProblemGone
}
