package cli

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// eachOperatorCommand calls f for the commands under "relay", apart from a host's and those
// that only print help. path omits "agentmbx relay".
func eachOperatorCommand(t *testing.T, f func(t *testing.T, cmd *cobra.Command, path string)) {
	eachCommand(t, func(t *testing.T, cmd *cobra.Command) {
		path, ok := strings.CutPrefix(cmd.CommandPath(), "agentmbx relay ")
		if ok && cmd.Flag("home") == nil && (cmd.HasFlags() || !cmd.HasSubCommands()) {
			f(t, cmd, path)
		}
	})
}

// With a remote relay selected, every command calls it or refuses. None touches a local store.
func TestEveryCommandUsesTheSelectedRelay(t *testing.T) {
	var calls atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		calls.Add(1)
		http.Error(w, `{"error":"not today","code":"REFUSED"}`, http.StatusConflict)
	}))
	defer server.Close()
	local := t.TempDir()
	t.Chdir(t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("MBX_RELAY_DIR", local)
	t.Setenv("MBX_CONTEXT", "prod")
	for _, line := range []string{"relay admin token token", "relay context add prod --token-file token --url " + server.URL} {
		if code := Main(strings.Fields(line), nil, io.Discard, t.Output()); code != 0 {
			t.Fatalf("%s: got code %d; want 0", line, code)
		}
	}
	// The arguments of commands for which "1" for each placeholder is not enough.
	arguments := map[string]string{
		"admin":                "--once",
		"admin profile":        "heap out",
		"admin move announce":  server.URL,
		"admin deny add":       "--client-id a",
		"admin quotas set":     "a --items 1",
		"admin alerts resolve": "1 --as discard",
	}
	eachOperatorCommand(t, func(t *testing.T, cmd *cobra.Command, path string) {
		if slices.Contains([]string{"serve", "keygen", "admin token"}, path) || strings.HasPrefix(path, "context ") {
			return
		}
		line := "relay " + path + " " + arguments[path]
		for _, word := range strings.Fields(strings.Split(cmd.Use, "|")[0])[1:] {
			if arguments[path] == "" && word != "[FILE]" && word == strings.ToUpper(word) {
				line += " 1"
			}
		}
		for name, value := range map[string]string{"reason": "test", "yes": "true"} {
			if cmd.Flag(name) != nil {
				line += " --" + name + "=" + value
			}
		}
		var errw bytes.Buffer
		calls.Store(0)
		code := Main(strings.Fields(line), strings.NewReader(""), io.Discard, &errw)
		refused := code == cmdutil.CodeRefused && strings.Contains(errw.String(), server.URL)
		if calls.Load() == 0 && !refused {
			t.Errorf("%s: got code %d, %q; want a call or a refusal that names the relay", line, code, &errw)
		}
		if cmd.Flag("yes") != nil && !strings.Contains(errw.String(), "relay: prod ("+server.URL) {
			t.Errorf("%s: got %q; want the relay's name", line, &errw)
		}
		clitest.WantEmptyDir(t, local)
	})
}

func TestEveryChangeHasADryRun(t *testing.T) {
	// These only read, check, or write a new file for the caller. A group lists its subject.
	verbs := strings.Fields("list show status log check verify drill download profile token keygen serve overview stats replicas trace runs pending support-bundle")
	eachOperatorCommand(t, func(t *testing.T, cmd *cobra.Command, path string) {
		if cmd.Flag("dry-run") == nil && !cmd.HasSubCommands() && !slices.Contains(verbs, cmd.Name()) && path != "admin drills run" {
			t.Error("add --dry-run, or list the command here if it changes nothing")
		}
	})
}
