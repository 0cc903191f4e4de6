package cli

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// exactFlags have a placeholder that normalize knows, but keep their value: package
// config parses settings, and a producer's IDs may contain spaces and quotes.
var exactFlags = []string{"config", "store-dir", "backup-dir", "trust-proxy", "session", "aggregate"}

// normalizeValue returns the clean form of a typed or pasted value. The placeholder that
// help shows for the value gives its type. Free text is returned unchanged.
func normalizeValue(placeholder, value string) (string, error) {
	clean := cmp.Or(input.Trim(value), value) // a blank value must not become "not given"
	switch strings.ToLower(placeholder) {
	case "file", "folder", "directory":
		if value != "" {
			return input.Path(value)
		}
	case "id":
		if id := strings.ToUpper(clean); wire.ValidID(id) {
			return id, nil
		}
		return clean, nil
	case "mailbox", "to":
		name, _, _ := wire.SplitAddress(clean)
		if lower := wire.FoldName(name); wire.ValidAgentName(strings.TrimPrefix(lower, "role:")) {
			return lower + clean[len(name):], nil
		}
		return clean, nil
	case "account", "addr", "address", "channel", "code", "cursor", "duration", "fingerprint", "host", "name", "number", "seq", "size", "target", "token", "url", "uuid":
		return clean, nil
	}
	return value, nil
}

// normalizeFlags normalizes the string flags that were given, and checks those that
// have a fixed set of choices.
func normalizeFlags(cmd *cobra.Command) error {
	var errs []error
	cmd.Flags().Visit(func(f *pflag.Flag) {
		value := f.Value.String()
		if f.Value.Type() != "string" || value == "" || slices.Contains(exactFlags, f.Name) {
			return
		}
		placeholder, _ := pflag.UnquoteUsage(f)
		if f.Name == "client-id" {
			placeholder = "name" // case-sensitive, even if it looks like a ULID
		}
		clean, err := normalizeValue(placeholder, value)
		if words := choicesOf(cmd)[f.Name]; words != nil && f.Name != "op" { // connect.LogCommand checks --op
			clean, err = input.Choice(value, words...)
		}
		if err == nil {
			err = f.Value.Set(clean)
		}
		if err != nil {
			errs = append(errs, cmdutil.BadValue("--"+f.Name, value, err))
		}
	})
	return errors.Join(errs...)
}

// normalizeArgs normalizes arguments in place, by the placeholders in cmd.Use. The last
// placeholder applies to all remaining arguments.
func normalizeArgs(cmd *cobra.Command, args []string) error {
	use, _, _ := strings.Cut(cmd.Use, " --")
	use, _, _ = strings.Cut(use, "|")
	placeholders := strings.Fields(use)[1:]
	if len(placeholders) == 0 {
		return nil
	}
	for i, value := range args {
		placeholder := strings.Trim(placeholders[min(i, len(placeholders)-1)], "[]{}.")
		clean, err := normalizeValue(placeholder, value)
		if url := input.Trim(value); placeholder == "FILE" && offsite.IsURL(url) {
			clean, err = url, nil
			if cmd.Annotations[cmdutil.AcceptsBucket] == "" {
				err = errors.New("must be a local path: to back up to a bucket, set MBX_BACKUP_URL")
			}
		}
		if err != nil {
			return cmdutil.BadValue(placeholder, value, err)
		}
		if word, err := input.Choice(value, choicesOf(cmd)[""]...); err == nil && i == 0 {
			clean = word
		}
		args[i] = clean
	}
	return nil
}
