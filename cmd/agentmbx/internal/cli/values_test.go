package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/clidoc"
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
		"relay|admin|hosts|--state|bad|--state|live":                   "hosts [] state=live",
		"relay|admin|alerts|show|" + strings.ToLower(id):               "show [" + id + "]",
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

// A value named FILE or FOLDER in the help completes to paths, and only free text is kept as typed.
func TestTypesMatchTheHelp(t *testing.T) {
	freeText := strings.Fields("aggregate body did note reason session subject text")
	parsedLater := strings.Fields("backup-dir bind config event init lan-port memory op port public-url since store-dir tls-cert tls-key trust-proxy type until")
	directives := map[string]cobra.ShellCompDirective{"file": cobra.ShellCompDirectiveDefault, "folder": cobra.ShellCompDirectiveFilterDirs}
	wantCompletion := func(what, placeholder string, complete cobra.CompletionFunc, earlier []string) {
		want, isPath := directives[strings.ToLower(strings.Trim(placeholder, "[]"))]
		if _, got := complete(nil, earlier, ""); isPath && got != want || !isPath && got != cobra.ShellCompDirectiveNoFileComp {
			t.Errorf("%s %s: got completion %d", what, placeholder, got)
		}
	}
	everyCommand(t, nil, func(_ []string, cmd *cobra.Command) {
		for i, placeholder := range strings.Fields(cmd.Use)[1:] {
			if cmd.Name() != "help" {
				wantCompletion(cmd.CommandPath(), placeholder, cmd.ValidArgsFunction, make([]string, i))
			}
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() != "string" {
				return
			}
			placeholder, _ := pflag.UnquoteUsage(f)
			wantCompletion(cmd.CommandPath()+" --"+f.Name, placeholder, cmdutil.CompleteFlag(f), nil)
			isKept := cmd.Flags().Set(f.Name, " x ") == nil && cmdutil.CheckFlags(cmd) == nil && f.Value.String() == " x "
			_ = f.Value.Set("") // clears the error
			if isKept != slices.Contains(freeText, f.Name) && !slices.Contains(parsedLater, f.Name) {
				t.Errorf("%s --%s: got %q; want only free text unchanged", cmd.CommandPath(), f.Name, f.Value)
			}
		})
	})
}

func TestEveryCommandReportsErrorsAsJSON(t *testing.T) {
	everyCommand(t, nil, func(path []string, cmd *cobra.Command) {
		for _, name := range []string{"json", "json-lines"} {
			if cmd.Flag(name) == nil {
				continue
			}
			for _, rest := range [][]string{{"--" + name, "--nonsense"}, {"--nonsense", "--" + name}} {
				var errw bytes.Buffer
				var got errorOutput
				code := Main(t.Context(), slices.Concat(path, rest), nil, io.Discard, &errw)
				if err := json.Unmarshal(errw.Bytes(), &got); err != nil || got.Code != code || !strings.Contains(got.Error, "--nonsense") {
					t.Errorf("%s %v: got code %d, %q; want the error as JSON", cmd.CommandPath(), rest, code, &errw)
				}
			}
		}
	})
}

func TestPermanentActionsAreNeverSuggested(t *testing.T) {
	for line, want := range map[string]string{
		"relay admin hosts remove": "see", "relay admin hosts revok": "see", "relay admin hosts forgot": "see", "relay rekeys": "see",
		"relay restart": "see", "restore": "see", "purge": "see", "relay admin accounts purg": "see", "relay admin discard": "see",
		"relay admin hosts blok": "did you mean block?", "serve": "did you mean relay serve?", "ask": "see",
		"keygen": "did you mean relay keygen?", "relay join": "did you mean agentmbx join?", "invite": "did you mean agentmbx relay admin invites?",
	} {
		var errw bytes.Buffer
		if Main(t.Context(), strings.Fields(line), nil, io.Discard, &errw); !strings.Contains(errw.String(), `": `+want) {
			t.Errorf("%s: got %q; want %q", line, &errw, want)
		}
	}
}

func TestUnlistedCommandsStayInTheReference(t *testing.T) {
	var help, reference bytes.Buffer
	Main(t.Context(), []string{"-h"}, nil, &help, io.Discard)
	for _, cmd := range clidoc.Commands(Tree()) {
		fmt.Fprintln(&reference, cmd.CommandPath())
	}
	for _, name := range []string{"bench", "evidence", "accounts", "railway", "demo"} {
		if strings.Contains(help.String(), "\n  "+name+" ") || !strings.Contains(reference.String(), "agentmbx "+name+"\n") {
			t.Errorf("%s: want it in the reference, and not in\n%s", name, &help)
		}
	}
}
