package cli

import (
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// libraryWording matches cobra's own usage errors, and Go's notation for a list.
var libraryWording = regexp.MustCompile(`\(s\)|\[|received \d|not set|;.* is missing|^ is missing`)

// Every command reports missing or surplus arguments, and missing flags, in plain words.
func TestUsageErrorsArePlain(t *testing.T) {
	eachCommand(t, func(t *testing.T, cmd *cobra.Command) {
		errs := []error{checkRequiredFlags(cmd)}
		for n := range 5 {
			errs = append(errs, cmd.ValidateArgs(slices.Repeat([]string{"1"}, n)))
		}
		for _, err := range errs {
			if err != nil && libraryWording.MatchString(err.Error()) {
				t.Errorf("got %q; want a plain sentence", err)
			}
		}
	})
}

func TestFirstGuessesGetTheFix(t *testing.T) {
	for line, want := range map[string]string{
		"send a@b":                                "--subject is required: see agentmbx send -h",
		"send a@b text":                           "pass the text with --subject and --body",
		"reply 01JAZ0Q8 text":                     "pass the text with --body",
		"relay admin hosts block studio":          "--reason is required",
		"relay verify":                            "name a backup, or latest",
		"relay admin backups download latest":     "the file to write is missing",
		"relay admin hosts remove studio":         "hosts revoke -h",
		"relay admin hosts rm studio --force":     "hosts revoke -h",
		"hosts remove studio":                     "hosts revoke -h",
		"relay config set port 1 --store-dir dir": "edit agentmbx.yaml",
		"config set port 1":                       "edit agentmbx.yaml",
		"relay admin alerts add ops":              "a channel is a setting",
		"mailbox create reviewer --role review":   "did you mean add?",
		"relay context create prod":               "did you mean add?",
		"relay admin tokens add cron":             "did you mean create?",
		"relay revoke studio":                     "see agentmbx relay admin hosts revoke -h",
		"relay admin revoke studio":               "see agentmbx relay admin hosts revoke -h",
		"relay queue studio":                      "see agentmbx relay admin queues show -h",
		"retry 01JAZ0Q8":                          "see agentmbx resend -h",
		"unpair studio":                           "peers remove -h",
		"whoami --home dir":                       "did you mean agentmbx status?",
		"outbox":                                  "did you mean agentmbx sent?",
		"relay doctor":                            "agentmbx relay status",
		"relay TUI":                               "did you mean agentmbx relay admin?",
	} {
		var errw strings.Builder
		code := Main(t.Context(), strings.Fields(line), strings.NewReader(""), io.Discard, &errw)
		if code != cmdutil.CodeUsage || !strings.Contains(errw.String(), want) {
			t.Errorf("%s: got code %d, %q; want 2, %q", line, code, &errw, want)
		}
	}
}
