package cmdutil

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// ActionFlags holds the flags of a command that changes something.
type ActionFlags struct {
	Reason string
	Yes    bool
	DryRun bool
	JSON   bool

	NoDryRun bool // the command has no --dry-run

	cmd *cobra.Command // nil unless BindAction set it
}

// BindConfirmation adds the flags --yes and --dry-run to a command.
func BindConfirmation(cmd *cobra.Command) *ActionFlags {
	f := &ActionFlags{}
	cmd.Flags().BoolVar(&f.Yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&f.DryRun, "dry-run", false, dryRunUsage)
	cmd.MarkFlagsMutuallyExclusive("yes", "dry-run")
	return f
}

// BindAction adds the flags of an admin action to a command.
func BindAction(cmd *cobra.Command, requireReason bool) *ActionFlags {
	f := BindConfirmation(cmd)
	f.cmd = cmd
	cmd.Flags().StringVar(&f.Reason, "reason", "", "`reason` to record in the relay log")
	cmd.Flags().BoolVar(&f.JSON, "json", false, "print JSON")
	if requireReason {
		cmd.Flags().Lookup("reason").Usage += " (required)"
		Require(cmd, "reason")
	}
	Check(cmd, func([]string) error { return checkAction(f.Action()) })
	return f
}

const dryRunUsage = "show what would change without changing it"

// DryRunFlag adds only --dry-run to a command.
func DryRunFlag(cmd *cobra.Command) *bool { return cmd.Flags().Bool("dry-run", false, dryRunUsage) }

// Annotations of a running command.
const (
	relayName    = "relay"
	relayPrinted = "relay-printed"
)

// SetRelay records the location of the relay that cmd works on, for its confirmations.
func SetRelay(cmd *cobra.Command, location string) {
	if cmd.Flags().Changed("context") {
		location = fmt.Sprintf("%s (%s)", cmd.Flag("context").Value, location)
	}
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[relayName] = Printable(location)
}

// RelayName names the relay that cmd works on, or returns "". cmd may be nil.
func RelayName(cmd *cobra.Command) string {
	if cmd == nil {
		return ""
	}
	return cmd.Annotations[relayName]
}

// PrintRelay prints [RelayName] on stderr, once.
func PrintRelay(cmd *cobra.Command) {
	if RelayName(cmd) != "" && !HasAnnotation(cmd, relayPrinted) {
		Annotate(cmd, relayPrinted)
		cmd.PrintErrln("relay:", RelayName(cmd))
	}
}

// BindReason adds only --reason to a command. The caller passes the returned action to
// the admin service.
func BindReason(cmd *cobra.Command, usage string) *admin.Action {
	a := &admin.Action{}
	cmd.Flags().StringVar(&a.Reason, "reason", "", usage)
	Check(cmd, func([]string) error {
		a.Actor = Actor()
		return checkAction(*a)
	})
	return a
}

// checkAction rejects invalid UTF-8, which JSON encoding would silently replace.
func checkAction(a admin.Action) error {
	switch {
	case !utf8.ValidString(a.Reason):
		return errkind.Usage(errors.New("--reason must be valid UTF-8"))
	case !utf8.ValidString(a.Actor):
		return errkind.Usage(fmt.Errorf("cannot record the user name %s in the relay log: it is not valid UTF-8", QuoteValue(a.Actor)))
	}
	return nil
}

func (f *ActionFlags) Action() admin.Action { return admin.Action{Actor: Actor(), Reason: f.Reason} }

// ReasonSuffix returns the reason as a suffix for a confirmation message, or "".
func (f *ActionFlags) ReasonSuffix() string {
	if f.Reason == "" {
		return ""
	}
	return ", because: " + Printable(f.Reason)
}

// Confirm prints plan with the reason, and then asks like [ActionFlags.Ask].
func (f *ActionFlags) Confirm(e Streams, plan string, words ...string) error {
	PrintRelay(f.cmd)
	fmt.Fprintln(e.Err, Printable(plan)+f.ReasonSuffix())
	return f.Ask(e, words...)
}

// Ask asks for confirmation at the terminal and returns nil if it is given. The operator
// must type one of words, or y if words is empty. --yes and --dry-run skip the prompt.
func (f *ActionFlags) Ask(e Streams, words ...string) error {
	if f.Yes {
		PrintRelay(f.cmd)
	}
	if f.Yes || f.DryRun {
		return nil
	}
	if !Interactive(e.In) && f.NoDryRun {
		return errkind.Usage(errors.New("nothing was done: add --yes to confirm"))
	}
	if !Interactive(e.In) {
		return errkind.Usage(errors.New("nothing was done: add --yes to confirm, or --dry-run to see what would change"))
	}
	if name := RelayName(f.cmd); name != "" { // a long plan has scrolled it away
		fmt.Fprintf(e.Err, "This changes the relay %s.\n", name)
	}
	if len(words) == 0 {
		fmt.Fprint(e.Err, "Continue? [y/N] ")
		words = []string{"y", "Y", "yes", "Yes", "YES"}
	} else {
		fmt.Fprintf(e.Err, "This cannot be undone. Type %s to confirm: ", Printable(words[0]))
	}
	line, err := bufio.NewReader(io.LimitReader(e.In, 1000)).ReadString('\n')
	if err != nil {
		fmt.Fprintln(e.Err)
	}
	if !slices.Contains(words, strings.TrimSpace(line)) {
		return errkind.Refused(errors.New("not confirmed: nothing was done"))
	}
	return nil
}

// Would returns past, or "would" and verb in a dry run.
func (f *ActionFlags) Would(past, verb string) string {
	if f.DryRun {
		return "would " + verb
	}
	return past
}
