package cli

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/input"
)

// parsedValue is a flag value that package input parses before pflag does.
type parsedValue[T any] struct {
	pflag.Value
	parse func(string) (T, error)
}

func (v parsedValue[T]) Set(s string) error {
	parsed, err := v.parse(s)
	if err == nil {
		return v.Value.Set(fmt.Sprint(parsed))
	}
	if v.Value.Set(input.Trim(s)) == nil { // Go syntax, such as 0x10, or a fraction for a float
		return nil
	}
	return err
}

// wrapFlag makes a boolean, number or duration flag accept the forms that settings do.
func wrapFlag(f *pflag.Flag) {
	switch f.Value.Type() {
	case "bool":
		f.Value = parsedValue[bool]{f.Value, input.Bool}
	case "int", "int64", "float64":
		parse := input.Int
		if placeholder, _ := pflag.UnquoteUsage(f); placeholder == "bytes" {
			parse = func(s string) (int64, error) { return input.Bytes(s, 1) }
		}
		f.Value = parsedValue[int64]{f.Value, parse}
	case "duration":
		f.Value = parsedValue[time.Duration]{f.Value, func(s string) (time.Duration, error) { return input.Duration(s, 0) }}
		if f.DefValue == "0s" {
			f.DefValue = "0" // so that help still omits it
		}
	}
}

// attachValues returns the command line with "--flag value" as "--flag=value" for flags
// whose value is optional, because pflag would pass the value as an argument. For a
// boolean flag the word may really be a file name or recipient, so that is a usage error.
func attachValues(root *cobra.Command, line []string) []string {
	cmd, _, err := root.Find(line)
	if err != nil {
		return line
	}
	words := []string{"true", "false", "yes", "no", "on", "off"}
	if strings.HasSuffix(cmd.Use, "[FILE]") { // elsewhere a number may be an ID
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
