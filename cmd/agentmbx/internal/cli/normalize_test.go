package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

func TestCommandLineForms(t *testing.T) {
	t.Setenv("HOME", "/home/ann")
	const id = "01JAZ0Q8B3N4T5V6W7X8Y9Z0AB"
	for line, want := range map[string]string{
		"inbox|Owner |--limit|010|--all=Yes|--json=off":                "inbox [owner] all=true json=false limit=10",
		"inbox|--limit|0x10|--home|'~/h' \r":                           "inbox [] home=/home/ann/h limit=16",
		"read| " + strings.ToLower(id):                                 "read [" + id + "]",
		"bench|--size|2KiB|--rate|0.5|--items|10,000|--duration|1 day": "bench [] duration=24h0m0s items=10000 rate=0.5 size=2048",
		"send|Bob@Beta|--subject|'x' |--body| y|--kind|TASK":           "send [bob@Beta] body= y kind=task subject='x' ",
		"send|--subject|--json|no":                                     "send [no] subject=--json",
		"relay|set|“https://r.example”|--key|'1F3A'":                   "set [https://r.example] key=1F3A",
		"relay|admin|enrolments|ls|--state|Live":                       "list [] state=live",
		"relay|admin|jobs|run|Backup":                                  "run [backup]",
		"relay|admin|deny|remove|--yes|1|--reason|'x'":                 "remove [1] reason='x' yes=true",
		"relay|serve|--trust-proxy|cloudflare|--init|no":               "serve [] init=no trust-proxy=cloudflare",
		"relay|serve|--trust-proxy|--init":                             "serve [] init=true trust-proxy=xff",
		"relay|init|--trust-proxy|real-ip":                             "init [] trust-proxy=real-ip",
		"relay|config|check|--trust-proxy|off":                         "check [] trust-proxy=off",
		"relay|backup|--plain|False":                                   "--plain false is ambiguous: write --plain=false, or put the argument before the flag",
		"relay|backup|--plain|0":                                       "--plain 0 is ambiguous: write --plain=0, or put the argument before the flag",
		"relay|backup|s3://bucket/x":                                   `FILE is "s3://bucket/x": must be a local path: to back up to a bucket, set MBX_BACKUP_URL`,
	} {
		root, args := newRoot(cmdutil.Streams{}), strings.Split(line, "|")
		cmd, _, _ := root.Find(args)
		var got string
		cmd.RunE = func(_ *cobra.Command, args []string) error {
			got = fmt.Sprintf("%s %v", cmd.Name(), args)
			cmd.Flags().Visit(func(f *pflag.Flag) { got += " " + f.Name + "=" + f.Value.String() })
			return nil
		}
		args = attachValues(root, args)
		root.SetArgs(args)
		if err := root.Execute(); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%q: got %q; want %q", line, got, want)
		}
	}
}

// Rewording a flag's placeholder must not silently stop its normalization.
func TestEveryStringFlagHasAType(t *testing.T) {
	freeText := strings.Fields("body did note reason subject text")
	parsedByCommand := strings.Fields("bind bytes event expires for init items lan-port older-than port public-url since step type until")
	everyCommand(t, nil, func(_ []string, cmd *cobra.Command) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() != "string" || choicesOf(cmd)[f.Name] != nil || slices.Contains(slices.Concat(exactFlags, parsedByCommand), f.Name) {
				return
			}
			placeholder, _ := pflag.UnquoteUsage(f)
			if got, _ := normalizeValue(placeholder, " x "); (got == " x ") != slices.Contains(freeText, f.Name) {
				t.Errorf("%s --%s %s: got %q; want only free text unchanged", cmd.CommandPath(), f.Name, placeholder, got)
			}
		})
	})
}
