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
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// itemAction describes a command that changes queued items.
type itemAction struct {
	verb, past  string
	short, long string
	confirmWord string // the word to type at the prompt; "" accepts y
	op          relay.MailOp
	selects     string // the state of the items that it changes
	needsReason bool   // --reason is required
}

var (
	holdAction = itemAction{
		verb: "hold", past: "held", needsReason: true,
		short: "Move queued items to the quarantine",
		long: `Move queued items to the quarantine. Held items are not delivered until you release
them. They still count against the quota and still expire.`,
		op: relay.MailHold, selects: "queued",
	}
	releaseAction = itemAction{
		verb: "release", past: "released",
		short: "Return held items to the end of their queues",
		long: `Return held items to the end of their queues. Each item gets a new SEQ, which is
printed.`,
		op: relay.MailRelease, selects: "held",
	}
	discardAction = itemAction{
		verb: "discard", past: "discarded", confirmWord: "discard", needsReason: true,
		short: "Delete held items permanently and notify their senders",
		long: `Delete held items permanently. Each sender is notified that its mail was discarded.
Only held items can be discarded.`,
		op: relay.MailDiscardHeld, selects: "held",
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
	sender := cmdutil.Word.Flag(cmd, "sender", "", action.verb+" all "+action.selects+" mail from this `host`")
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
	run := func(ctx context.Context, svc admin.API, args []string) (_ *cmdutil.Result, err error) {
		if len(args) == 0 {
			return changeSenderMail(ctx, e, svc, f, action, *sender, workflow.SenderMailPlan{Op: action.op})
		}
		var gone []relay.Outcome
		if args[0] != "-" {
			if refs, gone, err = resolveRefs(ctx, e, svc, args); err != nil {
				return nil, err
			}
		}
		return runItemAction(ctx, e, svc, action, f, refs, gone)
	}
	if action.op != relay.MailRelease {
		run = awaitingBucket(e, f, run)
	}
	return onRelay(e, cmd).Action(f, run)
}

// runItemAction changes refs. gone has the outcomes of the items that could not be found.
func runItemAction(ctx context.Context, e cmdutil.Streams, svc admin.API, action itemAction, f *cmdutil.ActionFlags, refs []relay.ItemRef, gone []relay.Outcome) (*cmdutil.Result, error) {
	if len(refs) > 0 {
		slices.SortFunc(refs, relay.ItemRef.Compare)
		printItemPlan(e, action, f, refs)
		if err := f.Ask(e, strings.Fields(action.confirmWord)...); err != nil {
			return nil, err
		}
	}
	show, finish := cmdutil.CountingBar(e, action.verb, "items", len(refs))
	result, failed := workflow.ChangeItems(ctx, svc, action.op, admin.ItemAction{Action: f.Action(), Items: refs, DryRun: f.DryRun}, show)
	finish()
	result.Outcomes, result.Failed = slices.Insert(result.Outcomes, 0, gone...), result.Failed+len(gone)
	if f.DryRun && result.Batches > 1 {
		fmt.Fprintf(e.Err, "the dry run used %s of at most %d items and %d MiB, each rolled back before the next: later batches may differ in a real run\n",
			display.PluralOf(result.Batches, "batch", "batches"), relay.MaxItems, relay.MaxActionBytes>>20)
	}
	if failed != nil && len(result.Outcomes) == 0 {
		return nil, classify.Admin(failed)
	}
	return cmdutil.Render(result, printItemResult).FailWith(classify.Admin(cmp.Or(failed, result.Err()))), nil
}

// printItemPlan prints the number of affected items and lists the first few.
func printItemPlan(e cmdutil.Streams, action itemAction, f *cmdutil.ActionFlags, refs []relay.ItemRef) {
	const shown = 10
	targets := map[wire.PublicKey]bool{}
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

// maxListedOutcomes is the most outcomes to list in full. Above it, only failures are listed.
const maxListedOutcomes = 50

func printItemResult(e cmdutil.Streams, r workflow.ItemsResult) error {
	listed := r.Outcomes
	if len(listed)+r.Unknown+r.NotTried > maxListedOutcomes {
		listed = slices.DeleteFunc(slices.Clone(listed), func(o relay.Outcome) bool { return o.Done })
	}
	err := cmdutil.PrintTable(e.Out, "", listed, func(o relay.Outcome) []string {
		return []string{o.Target.Fingerprint(), fmt.Sprint(o.Seq), o.ID, r.OutcomeText(o)}
	})
	if err != nil {
		return err
	}
	return cmdutil.PrintLines(e.Out, r.Summary())
}
