package cli

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/clidoc"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Each result ends with cobra's directive: :4 for only the listed words, :0 for files and
// :16 for folders.
func TestComplete(t *testing.T) {
	t.Setenv("MBX_RELAY_NONSENSE", "1") // completion must ignore invalid settings
	t.Setenv("HOME", filepath.Join(t.TempDir(), "none"))
	const jobNames = "heartbeat sweep backup drill backup-file drill-file verify checkpoint disk jwks deny alerts evidence purge"
	tests := []struct{ line, want string }{
		{"relay admin jobs run ", jobNames + " :4"},
		{"relay admin jobs run backup ", ":4"},
		{"relay admin jobs runs ", jobNames + " :4"},
		{"relay log --op ", strings.Join(relay.LogOps(), " ") + " :4"},
		{"relay admin log --op ", strings.Join(relay.LogOps(), " ") + " :4"},
		{"relay admin hosts list --state ", "all live revoked blocked :4"},
		{"relay admin hosts --state ", "all live revoked blocked :4"},
		{"relay admin items --kind ", "envelope receipt expired :4"},
		{"relay admin quarantine list --kind ", "held refused :4"},
		{"relay admin queues --sort ", "depth oldest bytes :4"},
		{"relay serve --trust-proxy=", "xff cloudflare real-ip :4"},
		{"relay serve --store-dir ", ":16"},
		{"relay serve --config ", ":0"},
		{"relay serve ", ":4"},
		{"relay verify ", ":0"},
		{"relay verify x.db ", ":4"},
		{"accounts dev --alg ", "EdDSA ES256 :4"},
		{"send ", "--subject :4"}, // a required flag
		{"send --kind ", strings.Join(wire.MailKinds(), " ") + " :4"},
		{"send --body-file ", ":0"},
		{"read ", ":4"},
		{"help relay quarantine ", "discard list retry show :4"},
		{"completion ", "bash fish powershell zsh :4"},
	}
	for _, tt := range tests {
		t.Run(tt.line, func(t *testing.T) {
			var out, errw bytes.Buffer
			args := append([]string{cobra.ShellCompNoDescRequestCmd}, strings.Split(tt.line, " ")...)
			if code := Main(t.Context(), args, strings.NewReader(""), &out, &errw); code != 0 {
				t.Fatalf("got code %d, stderr %q; want 0", code, errw.String())
			}
			var words []string
			for line := range strings.Lines(out.String()) {
				word, _, _ := strings.Cut(strings.TrimSpace(line), "\t")
				words = append(words, word)
			}
			if got := strings.Join(words, " "); got != tt.want {
				t.Errorf("got %q; want %q", got, tt.want)
			}
		})
	}
}

func TestEveryFlagHasACompletion(t *testing.T) {
	root := Tree()
	addCompletions(root)
	for _, cmd := range clidoc.Commands(root) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if _, ok := cmd.GetFlagCompletionFunc(f.Name); !ok && f.Value.Type() != "bool" {
				t.Errorf("%s --%s: the shell would offer files", cmd.CommandPath(), f.Name)
			}
		})
	}
}

// Each installed shell must parse its script. The bash script is also run.
func TestCompletionScripts(t *testing.T) {
	for _, shell := range []string{"bash", "zsh", "fish", "powershell"} {
		t.Run(shell, func(t *testing.T) {
			var out, errw bytes.Buffer
			if code := Main(t.Context(), []string{"completion", shell}, strings.NewReader(""), &out, &errw); code != 0 || errw.Len() > 0 || !strings.Contains(out.String(), "__complete") {
				t.Fatalf("got code %d, stderr %q, %d bytes; want a script", code, errw.String(), out.Len())
			}
			path, err := exec.LookPath(shell)
			if err != nil || shell == "powershell" {
				if shell == "bash" {
					t.Fatalf("bash: %v", err)
				}
				return
			}
			dir := t.TempDir()
			script := filepath.Join(dir, "script")
			if err := os.WriteFile(script, out.Bytes(), 0o600); err != nil {
				t.Fatal(err)
			}
			if got, err := exec.Command(path, "-n", script).CombinedOutput(); err != nil {
				t.Fatalf("%s -n: %v\n%s", shell, err, got)
			}
			if shell != "bash" {
				return
			}
			// This stub imitates `agentmbx __complete` and also writes noise to stderr.
			if err := os.WriteFile(filepath.Join(dir, "agentmbx"), []byte("#!/bin/sh\necho noise >&2\nprintf 'serve\\tRun the relay\\nset\\tUse one\\n:4\\n'\n"), 0o700); err != nil {
				t.Fatal(err)
			}
			cmd := exec.Command(path, "--norc", "-c", `source "$1"; COMP_WORDS=(agentmbx relay ser); COMP_CWORD=2; COMP_LINE="agentmbx relay ser"; COMP_POINT=${#COMP_LINE}
compopt() { :; }
_get_comp_words_by_ref() { words=("${COMP_WORDS[@]}"); cword=$COMP_CWORD; cur=ser; prev=relay; }
__start_agentmbx; echo "${COMPREPLY[@]}"`, "bash", script)
			cmd.Env = append(os.Environ(), "PATH="+dir+string(os.PathListSeparator)+os.Getenv("PATH"))
			var talk bytes.Buffer
			cmd.Stderr = &talk
			got, err := cmd.Output()
			if err != nil || strings.TrimSpace(string(got)) != "serve" || talk.Len() > 0 {
				t.Errorf("got %q, stderr %q, %v; want serve alone", got, talk.String(), err)
			}
		})
	}
}
