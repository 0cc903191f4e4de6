package cmdutil

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// BadValue returns the usage error for a flag, argument or variable with a bad value.
func BadValue(name, value string, err error) error {
	return errkind.Usage(fmt.Errorf("%s is %s: %w", name, QuoteValue(value), err))
}

// Duration parses the value of a flag as a duration that is not negative.
func Duration(flag, value string, allowZero bool) (time.Duration, error) {
	return parseDuration(flag, value, allowZero, func(s string) (time.Duration, error) { return input.Duration(s, 0) })
}

// Age is like [Duration], for a flag that decides what is deleted; see [input.Age].
func Age(flag, value string, allowZero bool) (time.Duration, error) {
	return parseDuration(flag, value, allowZero, input.Age)
}

func parseDuration(flag, value string, allowZero bool, parse func(string) (time.Duration, error)) (time.Duration, error) {
	d, err := parse(value)
	isAllowed := d > 0
	if allowZero {
		isAllowed = d >= 0
	}
	if err == nil && !isAllowed {
		err = errors.New("must be a positive duration")
	}
	if err != nil {
		return 0, BadValue(flag, value, err)
	}
	return d, nil
}

// minutesOrMonths matches the durations that are more usual as months. It omits 30m and 90m, which are not.
var minutesOrMonths = lazyregexp.New(`^(?:in )?([1-9]|1\d|2[0-4]|36|48) ?m$`)

// WarnOfMinutes adds a check that warns if one of the flags, which say when something ends, has a
// value such as 12m. That was probably meant as months.
func WarnOfMinutes(cmd *cobra.Command, flags ...string) {
	Check(cmd, func([]string) error {
		for _, name := range flags {
			if m := minutesOrMonths().FindStringSubmatch(input.Trim(cmd.Flag(name).Value.String())); m != nil {
				cmd.PrintErrf("agentmbx: warning: --%s is only %sm: m means minutes, so write %[2]smo for months, or %[2]smin to avoid this warning\n", name, m[1])
			}
		}
		return nil
	})
}

// PastTime parses the value of a flag with [input.Past]. An empty value is the zero time.
func PastTime(flag, value string, now time.Time) (time.Time, error) {
	if value == "" {
		return time.Time{}, nil
	}
	t, err := input.Past(value, now)
	if err != nil {
		return t, BadValue(flag, value, err)
	}
	return t, nil
}

// Filter returns the kind of record that a flag selects; "" selects all. A kind that is
// not known is an error, unless stored finds a record of it, which another version or
// program may have written.
func Filter(flag, value string, known []string, stored func() (bool, error)) (string, error) {
	kind, unknown := input.Choice(value, known...)
	if value == "" || kind == value {
		return value, nil
	}
	if found, err := stored(); found || err != nil {
		return value, err
	}
	if unknown != nil {
		return "", BadValue(flag, value, unknown)
	}
	return kind, nil
}

// EnvPath returns the path in an environment variable, or "" if it is not set.
func EnvPath(name string) (string, error) {
	value := os.Getenv(name)
	if value == "" {
		return "", nil
	}
	path, err := input.Path(value)
	if err != nil {
		return "", errkind.Usage(fmt.Errorf("%s: %w", name, err)) // the value may be a misplaced token
	}
	return path, nil
}

// commandWords are arguments that are more likely a guessed subcommand than a file name.
var commandWords = strings.Fields("add check create delete drill generate help info list ls new now prune remove restore revoke rm rotate run show start status verify")

// CheckOutputFile rejects a FILE argument that was probably not meant as a file to
// create. The hint follows the error for a word that looks like a subcommand.
func CheckOutputFile(file, hint string) error {
	switch {
	case file == "-":
		return BadValue("FILE", file, errors.New("this command cannot write to standard output: name a file"))
	case slices.Contains(commandWords, strings.ToLower(file)):
		return errkind.Usage(fmt.Errorf("%q is not a subcommand: %s, or write ./%s for a file of that name", file, hint, file))
	}
	return nil
}

// BadFlag returns the usage error for an error of package workflow, which starts with the name
// of a flag. It returns nil for nil.
func BadFlag(err error) error {
	if err == nil {
		return nil
	}
	return errkind.Usage(fmt.Errorf("--%w", err))
}
