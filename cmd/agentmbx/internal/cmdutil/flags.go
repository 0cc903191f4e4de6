package cmdutil

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// IDArgs parses a command's arguments as row IDs. When the command runs, the returned list
// holds them without duplicates. The command's Args must be set first.
func IDArgs(cmd *cobra.Command, of string) *[]int64 {
	ids, count := new([]int64), cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if err := count(cmd, args); err != nil {
			return err
		}
		for _, arg := range args {
			id, err := rowID(arg, "it")
			if err != nil || id == 0 {
				return errkind.Usage(fmt.Errorf("%s is not the number of %s", QuoteValue(arg), of))
			}
			if !slices.Contains(*ids, id) {
				*ids = append(*ids, id)
			}
		}
		return nil
	}
	return ids
}

// IDsOrAll is like [IDArgs], for a command that takes either IDs or --all. The list is empty
// with --all. what names the IDs in an error.
func IDsOrAll(cmd *cobra.Command, of, what, allUsage string) *[]int64 {
	cmd.Args = cobra.ArbitraryArgs
	all := cmd.Flags().Bool("all", false, allUsage)
	Check(cmd, func(args []string) error {
		if *all == (len(args) > 0) {
			return errkind.Usage(fmt.Errorf("pass either %s or --all", what))
		}
		return nil
	})
	return IDArgs(cmd, of)
}

// rowID parses the number of a row; "" is 0. Unlike input.Int it rejects "101,102",
// which is more likely two IDs than one.
func rowID(text, what string) (int64, error) {
	if text == "" {
		return 0, nil
	}
	id, err := strconv.ParseInt(text, 10, 64)
	if err != nil || id < 1 {
		return 0, errkind.Usage(fmt.Errorf("%s is %s: must be a positive integer", what, QuoteValue(text)))
	}
	return id, nil
}

// LimitFlag adds --limit to a command, and checks its range.
func LimitFlag(cmd *cobra.Command, def int, usage string) *int {
	n := cmd.Flags().Int("limit", def, usage)
	Check(cmd, func([]string) error {
		if *n < 1 || *n > maxLimit {
			return errkind.Usage(fmt.Errorf("--limit is %d: must be from 1 to %d", *n, maxLimit))
		}
		return nil
	})
	return n
}

// AgeFlag adds the required flag --older-than to a command that deletes by age.
func AgeFlag(cmd *cobra.Command, usage string) *time.Duration {
	text, age := Word.Flag(cmd, "older-than", "", usage), new(time.Duration)
	Require(cmd, "older-than")
	Check(cmd, func([]string) (err error) {
		*age, err = Age("--older-than", *text, true)
		return err
	})
	return age
}

// Require marks flags of a command as required.
func Require(cmd *cobra.Command, flags ...string) {
	for _, name := range flags {
		_ = cmd.MarkFlagRequired(name) // fails only for a flag that does not exist
	}
}

const maxLimit = 1000

// NoteOlder reports on stderr that --limit left the older rows out of a list.
func NoteOlder(e Streams, rows string) error {
	_, err := fmt.Fprintf(e.Err, "older %s are not shown: raise --limit to see them\n", rows)
	return err
}

// JSONFlag adds --json to a command.
func JSONFlag(cmd *cobra.Command) *bool {
	return cmd.Flags().Bool("json", false, "print JSON")
}

// NArgs requires between least and most arguments. what names a missing argument in the error.
func NArgs(minArgs, maxArgs int, what string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < minArgs:
			return fmt.Errorf("%s is missing: see %s -h", what, cmd.CommandPath())
		case maxArgs >= 0 && len(args) > maxArgs:
			return fmt.Errorf("unexpected argument %q: see %s -h", args[maxArgs], cmd.CommandPath())
		}
		return nil
	}
}

// ExactArgs requires one argument for each name. The error names the first that is missing.
func ExactArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if n := len(args); n > 0 && n < len(names) {
			return fmt.Errorf("%s is missing after %q: see %s -h", names[n], args[n-1], cmd.CommandPath())
		}
		return NArgs(len(names), len(names), names[0])(cmd, args)
	}
}

// NoArgs is like cobra.NoArgs, but does not report a surplus argument as an unknown command.
func NoArgs(cmd *cobra.Command, args []string) error {
	return NArgs(0, 0, "")(cmd, args)
}
