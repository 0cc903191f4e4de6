package backupcmd

import (
	"cmp"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"

	"github.com/charmbracelet/x/term"

	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
)

// A plan leaves promptLines of the terminal for the question below it, but may always take minPlanLines.
const (
	promptLines  = 5
	minPlanLines = 24 - promptLines
)

// relayLabel names the relay in the title of a plan.
func (c *restoreCommand) relayLabel(s config.Settings) string {
	address := s.PublicURL
	if c.target.Remote() {
		address = c.cmd.Flag("url").Value.String()
	}
	host := ""
	if u, err := url.Parse(address); err == nil {
		host = u.Host
	}
	return cmp.Or(c.target.Context(), host, "the relay")
}

// confirmPlan shows the plan and asks. effect says what a yes does.
func (c *restoreCommand) confirmPlan(plan restore.Receipt, effect string) error {
	plan.Warnings = c.e.SuggestAll(plan.Warnings)
	if out, ok := c.e.Out.(*os.File); ok && c.flags.Yes && term.IsTerminal(out.Fd()) {
		return c.flags.Ask(c.e) // the result will show the same rows and warnings
	}
	if c.flags.Yes || !cmdutil.IsTerminal(c.e.Err) {
		if err := cmdutil.PrintFacts(c.e.Err, describe.PendingRestore(plan)); err != nil {
			return err
		}
		return c.flags.Confirm(c.e, effect)
	}
	summary := describe.RestorePlanSummary(plan, c.label, false)
	if err := c.printPlan(c.e.Err, summary, "Answering yes will "+effect+c.flags.ReasonSuffix()+"."); err != nil {
		return err
	}
	c.shownRows = summary.Rows
	return c.flags.Ask(c.e)
}

// printPlan prints a plan and a closing line on a terminal.
func (c *restoreCommand) printPlan(w io.Writer, s describe.Summary, closing string) error {
	width, height := cmdutil.TerminalSize(w)
	if err := c.printOnTerminal(w, s, max(minPlanLines, height-promptLines)); err != nil {
		return err
	}
	return cmdutil.PrintLines(w, wrapWords(closing, width)...)
}

func (c *restoreCommand) printOnTerminal(w io.Writer, s describe.Summary, height int) error {
	if c.details {
		return cmdutil.PrintFacts(w, s.Details)
	}
	return printSummary(w, s, height)
}

// print prints the result of a restore or a dry run. next is the step that follows a restore.
func (c *restoreCommand) print(r restore.Receipt, next string) error {
	r.Warnings, r.Undo, next = c.e.SuggestAll(r.Warnings), c.e.Suggest(r.Undo), c.e.Suggest(next)
	onTerminal := cmdutil.IsTerminal(c.e.Out)
	switch {
	case c.flags.JSON:
		return cmdutil.PrintJSON(c.e.Out, r)
	case c.DryRun && onTerminal:
		return c.printPlan(c.e.Out, describe.RestorePlanSummary(r, c.label, true), "This was a dry run: nothing was changed.")
	case c.DryRun:
		return cmdutil.PrintFacts(c.e.Out, describe.RestorePlan(r))
	case onTerminal:
		return c.printResult(r, next)
	}
	return cmdutil.PrintFacts(c.e.Out, append(describe.Restored(r), describe.Fact{Label: "next", Value: next}))
}

// printResult omits the rows that the plan has shown. It shortens no warning, because the command
// cannot be repeated for its details, and breaks no command, so that it can be copied.
func (c *restoreCommand) printResult(r restore.Receipt, next string) error {
	s := describe.RestoredSummary(r, c.label)
	s.Rows = slices.DeleteFunc(s.Rows, func(f describe.Fact) bool { return slices.Contains(c.shownRows, f) })
	if err := c.printOnTerminal(c.e.Out, s, 0); err != nil {
		return err
	}
	if r.Undo != "" {
		fmt.Fprintln(c.e.Out, paint(labelStyle, "to go back:"), cmdutil.Printable(r.Undo))
	}
	_, err := fmt.Fprintln(c.e.Out, paint(labelStyle, "next:"), cmdutil.Printable(next))
	return err
}
