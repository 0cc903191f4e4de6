package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// attachValues returns the command line with "--flag value" as "--flag=value" for flags
// whose value is optional, because pflag would pass the value as an argument. For a
// boolean flag the word may really be a file name or recipient, so that is a usage error.
func attachValues(root *cobra.Command, line []string) []string {
	cmd, _, err := root.Find(line)
	if err != nil {
		return line
	}
	words := []string{"true", "false", "yes", "no", "on", "off"}
	if cmdutil.TakesOptionalPath(cmd) { // elsewhere a number may be an ID
		words = append(words, "0", "1")
	}
	for i := 0; i+1 < len(line) && line[i] != "--"; i++ {
		name, isFlag := strings.CutPrefix(line[i], "--")
		word := strings.ToLower(input.Trim(line[i+1]))
		f := cmd.Flags().Lookup(name)
		if !isFlag || f == nil {
			continue
		}
		switch {
		case f.NoOptDefVal == "":
			i++ // the flag's value
		case f.Value.Type() != "bool" && !strings.HasPrefix(word, "-") && !slices.Contains(strings.Fields(cmd.CommandPath()), word):
			line = slices.Concat(line[:i], []string{line[i] + "=" + line[i+1]}, line[i+2:])
		case f.Value.Type() == "bool" && slices.Contains(words, word):
			cmd.Args = func(*cobra.Command, []string) error {
				return errkind.Usage(fmt.Errorf("--%[1]s %[2]s is ambiguous: write --%[1]s=%[2]s, or put the argument before the flag", name, word))
			}
			return line
		}
	}
	return line
}

// checkRequiredFlags is cmd.ValidateRequiredFlags, with a plainer error.
func checkRequiredFlags(cmd *cobra.Command) error {
	var missing []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if _, required := f.Annotations[cobra.BashCompOneRequiredFlag]; required && !f.Changed {
			missing = append(missing, "--"+f.Name)
		}
	})
	switch len(missing) {
	case 0:
		return nil
	case 1:
		return fmt.Errorf("%s is required", missing[0])
	}
	return fmt.Errorf("%s are required", strings.Join(missing, " and "))
}

// exclusiveFlags is the annotation in which cobra records mutually exclusive flags.
const exclusiveFlags = "cobra_annotation_mutually_exclusive"

// checkFlagGroups is cmd.ValidateFlagGroups, with a plainer error for flags that conflict.
func checkFlagGroups(cmd *cobra.Command) error {
	err := cmd.ValidateFlagGroups()
	if err == nil {
		return nil
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		for _, group := range f.Annotations[exclusiveFlags] {
			given := slices.DeleteFunc(strings.Fields(group), func(name string) bool { return !cmd.Flags().Changed(name) })
			if len(given) > 1 {
				err = fmt.Errorf("--%s cannot be combined with --%s", given[0], given[1])
			}
		}
	})
	return err
}

// flagError is an error in the flags of a command line. Flags after it were not parsed.
type flagError struct{ error }

func (e flagError) Unwrap() error { return e.error }

// explainFlagError returns the usage error for an error from parsing cmd's flags.
func explainFlagError(cmd *cobra.Command, err error) error {
	// After an unknown subcommand, the flags are those of the command that was meant.
	if words := cmd.Flags().Args(); cmd.HasAvailableSubCommands() && len(words) > 0 {
		if unknown := cmd.ValidateArgs(words); unknown != nil {
			return errkind.Usage(flagError{unknown})
		}
	}
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok && strings.Contains(invalid.GetValue(), wire.LinkPrefix) {
		err = fmt.Errorf("--%s does not take a link", invalid.GetFlag().Name) // a link is secret
	}
	return errkind.Usage(flagError{fmt.Errorf("%w: see %s -h", err, cmd.CommandPath())})
}

// plainValue hides a value's IsBoolFlag method.
type plainValue struct{ pflag.Value }

// shortenBooleanFlags makes the help of root and its descendants list a boolean flag by its name
// alone. pflag would add "[=true|false]" to each, which pushes every description to the right.
func shortenBooleanFlags(root *cobra.Command) {
	printHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		hide := func(f *pflag.Flag) {
			if f.Value.Type() == "bool" {
				f.Value = plainValue{f.Value}
			}
		}
		cmd.LocalFlags().VisitAll(hide)
		cmd.InheritedFlags().VisitAll(hide)
		printHelp(cmd, args)
	})
}
