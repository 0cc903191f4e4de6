package cmdutil

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Type is the kind of value that a flag or an argument takes. It cleans and checks a typed or
// pasted value, and completes one in the shell. A flag without a Type takes free text.
type Type struct {
	parse  func(value string) (string, error) // nil keeps the value
	words  []string                           // offered by completion
	isPath bool                               // completion offers files
	isDir  bool                               // completion offers only folders
}

// The types of values, apart from [Choice] and [Suggest].
var (
	Text      = Type{}                                    // kept exactly
	Word      = Type{parse: parseWord}                    // such as a name, URL or number; loses the spaces and quotes around it
	ID        = Type{parse: parseID}                      // a Word that is usually the ID of a message, in any case
	Mailbox   = Type{parse: parseMailbox}                 // a mailbox or an address, with the mailbox in any case
	File      = Type{parse: input.Path, isPath: true}     // a local path, which may start with ~
	NewBackup = Type{parse: parseNewBackup, isPath: true} // a File, with advice for an s3:// URL
	Folder    = Type{parse: input.Path, isPath: true, isDir: true}

	// Backup is a File, an s3:// URL or the name of a backup.
	Backup = Type{parse: parseBackup, isPath: true, words: []string{restore.Latest}}
)

// Choice returns the type of a value that must be one of words, in any case.
func Choice(words ...string) Type {
	return Type{words: words, parse: func(value string) (string, error) { return input.Choice(value, words...) }}
}

// Suggest is like [Choice], but leaves any other Word for the command to check.
func Suggest(words ...string) Type {
	return Type{words: words, parse: func(value string) (string, error) {
		if word, err := input.Choice(value, words...); err == nil {
			return word, nil
		}
		return parseWord(value)
	}}
}

// Unparsed returns a type that completes like t, for a value that the command parses itself.
func (t Type) Unparsed() Type {
	t.parse = nil
	return t
}

func parseWord(value string) (string, error) {
	return cmp.Or(input.Trim(value), value), nil // a blank value must not become "not given"
}

func parseID(value string) (string, error) {
	if id := strings.ToUpper(input.Trim(value)); wire.ValidID(id) {
		return id, nil
	}
	return parseWord(value)
}

func parseMailbox(value string) (string, error) {
	address := input.Trim(value)
	name, _, _ := wire.SplitAddress(address)
	if lower := wire.FoldName(name); wire.ValidAgentName(strings.TrimPrefix(lower, "role:")) {
		return lower + address[len(name):], nil
	}
	return parseWord(value)
}

func parseNewBackup(value string) (string, error) {
	if offsite.IsURL(input.Trim(value)) {
		return "", errors.New("must be a local path: to back up to a bucket, set MBX_BACKUP_URL")
	}
	return input.Path(value)
}

func parseBackup(value string) (string, error) {
	if url := input.Trim(value); offsite.IsURL(url) {
		return url, nil
	}
	return input.Path(value)
}

// clean parses a value. An empty one is kept, because its meaning depends on the command.
func (t Type) clean(value string) (string, error) {
	if t.parse == nil || value == "" {
		return value, nil
	}
	return t.parse(value)
}

func (t Type) complete() ([]string, cobra.ShellCompDirective) {
	switch {
	case t.isDir:
		return nil, cobra.ShellCompDirectiveFilterDirs
	case t.isPath:
		return nil, cobra.ShellCompDirectiveDefault
	}
	return t.words, cobra.ShellCompDirectiveNoFileComp
}

// completeArgument offers the word of a path type only once it is begun, because a shell offers
// no files beside a word.
func (t Type) completeArgument(typed string) ([]string, cobra.ShellCompDirective) {
	for _, word := range t.words {
		if t.isPath && typed != "" && strings.HasPrefix(word, typed) {
			return []string{word}, cobra.ShellCompDirectiveDefault
		}
	}
	return t.complete()
}

// Flag adds a flag of this type to a command.
func (t Type) Flag(cmd *cobra.Command, name, value, usage string) *string {
	p := new(string)
	t.FlagVar(cmd, p, name, value, usage)
	return p
}

// FlagVar is like [Type.Flag], but stores the value in p.
func (t Type) FlagVar(cmd *cobra.Command, p *string, name, value, usage string) {
	*p = value
	cmd.Flags().Var(&typedValue{of: t, value: p}, name, usage)
}

// typedValue is the pflag.Value of a flag that has a Type.
type typedValue struct {
	of    Type
	value *string
	err   error // of the last value
}

func (v *typedValue) String() string { return *v.value }
func (v *typedValue) Type() string   { return "string" }

// Set leaves an error to [CheckFlags], because a later flag may replace the value or ask for help.
func (v *typedValue) Set(value string) error {
	if *v.value, v.err = v.of.clean(value); v.err != nil {
		*v.value = value
	}
	return nil
}

// CheckFlags returns a usage error if the Type of any flag has rejected its value.
func CheckFlags(cmd *cobra.Command) (err error) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if v, ok := f.Value.(*typedValue); ok && v.err != nil {
			err = errors.Join(err, BadValue("--"+f.Name, *v.value, v.err))
		}
	})
	return err
}

// CompleteFlag returns the completion of a flag's value. Free text completes to nothing, where
// the shell would offer files.
func CompleteFlag(f *pflag.Flag) cobra.CompletionFunc {
	if v, ok := f.Value.(*typedValue); ok {
		return cobra.FixedCompletions(v.of.complete())
	}
	return cobra.FixedCompletions(Text.complete())
}

// Takes declares the types of a command's arguments, and returns the command. The last type
// applies to all remaining arguments. The command's Args must be set first.
func Takes(cmd *cobra.Command, types ...Type) *cobra.Command {
	check := cmd.Args
	if check == nil {
		check = NoArgs
	}
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		for i, value := range args {
			clean, err := types[min(i, len(types)-1)].clean(value)
			if err != nil {
				return BadValue(argumentName(cmd, i), value, err)
			}
			args[i] = clean
		}
		return check(cmd, args)
	}
	cmd.ValidArgsFunction = func(_ *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		if len(args) >= len(types) {
			return Text.complete()
		}
		return types[len(args)].completeArgument(typed)
	}
	if types[0].isPath {
		Annotate(cmd, takesPath)
	}
	return cmd
}

// argumentName returns the name of an argument in the command's usage line, for an error.
func argumentName(cmd *cobra.Command, i int) string {
	if names := strings.Fields(cmd.Use)[1:]; i < len(names) {
		return strings.Trim(names[i], "[]{}.")
	}
	return "an argument"
}

const takesPath = "takes-path"

// TakesOptionalPath reports whether a command works with or without a path as its argument.
func TakesOptionalPath(cmd *cobra.Command) bool {
	return HasAnnotation(cmd, takesPath) && cmd.ValidateArgs(nil) == nil
}

// SizeFlag adds a flag for a number of bytes, such as 840 or 2KiB, to a command.
func SizeFlag(cmd *cobra.Command, p *int, name string, value int, usage string) {
	cmd.Flags().IntVar(p, name, value, usage)
	f := cmd.Flags().Lookup(name)
	f.Value = parsedValue[int64]{f.Value, func(s string) (int64, error) { return input.Bytes(s, 1) }}
}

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

// AcceptCommonForms makes a boolean, number or duration flag accept the forms that settings do.
func AcceptCommonForms(f *pflag.Flag) {
	if _, isSize := f.Value.(parsedValue[int64]); isSize {
		return
	}
	switch f.Value.Type() {
	case "bool":
		f.Value = parsedValue[bool]{f.Value, input.Bool}
	case "int", "int64", "float64":
		f.Value = parsedValue[int64]{f.Value, input.Int}
	case "duration":
		f.Value = parsedValue[time.Duration]{f.Value, func(s string) (time.Duration, error) { return input.Duration(s, 0) }}
		if f.DefValue == "0s" {
			f.DefValue = "0" // so that help still omits it
		}
	}
}
