package config

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

const (
	hook     = "{type: webhook, url: \"http://127.0.0.1:9/\"}"
	hookJSON = `{"channels":{"ops":{"type":"webhook","url":"http://127.0.0.1:9/"}}}`
)

// MBX_ALERTS replaces the file's channels, and is removed from the environment once read.
func TestAlertSettings(t *testing.T) {
	file := "port: 1\nalerts:\n  channels:\n    Ops.Night: " + hook + "\n    ops: " + hook + "\n  rules:\n  - kinds: [backup-failed]\n    quiet: 22:00-07:00\n  best_effort: true\n"
	for _, tt := range []struct {
		settingsCase
		want string // names of channels
	}{
		{settingsCase{name: "none"}, ""},
		{settingsCase{name: "from the file, keeping case", file: file}, "Ops.Night ops"},
		{settingsCase{name: "the variable replaces the file", file: file, env: map[string]string{"MBX_ALERTS": hookJSON}}, "ops"},
		{settingsCase{name: "from --config", args: []string{"--config", "$HOME/my.yaml"}, file: file, config: "alerts: {channels: {a: " + hook + "}}"}, "a"},
		{settingsCase{name: "switched off", file: file, env: map[string]string{"MBX_ALERTS": "{}"}}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s, _, err := tt.read(t)
			if err != nil {
				t.Fatal(err)
			}
			d, err := s.Alerts.Delivery()
			var names []string
			for _, c := range d.Channels {
				names = append(names, c.Name())
			}
			if got := strings.Join(names, " "); err != nil || got != tt.want {
				t.Errorf("got %q, %v; want %q", got, err, tt.want)
			}
			if v := os.Getenv("MBX_ALERTS"); v != "" {
				t.Errorf("MBX_ALERTS is still %q", v)
			}
		})
	}
}

// An error names the bad setting and its location, but never its value. Only a serving
// relay validates channels and rules.
func TestAlertSettingsRefused(t *testing.T) {
	for _, tt := range []struct {
		settingsCase
		want string
		late bool // detected by Delivery, not by reading the settings
	}{
		{settingsCase{name: "a text", file: "alerts: hunter2"}, "agentmbx.yaml:1 is refused (not shown, it may be a token): expected settings as key: value", false},
		{settingsCase{name: "a key twice", file: "alerts: {channels: {a: hunter2, a: hunter2}}"}, "agentmbx.yaml:1: alerts: a key appears more than once", false},
		{settingsCase{name: "non-string key", file: "alerts: {channels: {[1]: hunter2}}"}, "agentmbx.yaml:1: alerts: keys must be text", false},
		{settingsCase{name: "no JSON", env: map[string]string{"MBX_ALERTS": "{channels: hunter2"}}, "MBX_ALERTS is refused (not shown, it may be a token): line 1: invalid YAML", false},
		{settingsCase{name: "a list", env: map[string]string{"MBX_ALERTS": `["hunter2"]`}}, "MBX_ALERTS is refused", false},
		{settingsCase{name: "a mistyped variable", env: map[string]string{"MBX_ALERTS_PATH": "hunter2"}}, `"MBX_ALERTS_PATH" is not a known setting`, false},
		{settingsCase{name: "an unknown key", file: "alerts: {chanels: {a: hunter2}}"}, `alerts in $STORE/agentmbx.yaml:1: unknown key "chanels"`, true},
		{settingsCase{name: "an unknown key of a channel", env: map[string]string{"MBX_ALERTS": `{"channels":{"ops":{"type":"slack","hunter":"hunter2"}}}`}},
			`MBX_ALERTS: channel ops: unknown key "hunter"`, true},
		{settingsCase{name: "the line of a channel", file: "alerts:\n  channels:\n    a: " + hook + "\n    b: {type: hunter2}"}, "agentmbx.yaml:4: channel b: type must be", true},
		{settingsCase{name: "the line of a rule", file: "alerts:\n  channels: {a: " + hook + "}\n  rules:\n    - channels: [a]\n    - repeat: hunter2"}, "agentmbx.yaml:5: rule 2: repeat must be", true},
		{settingsCase{name: "an unknown channel", file: "alerts: {channels: {a: " + hook + "}, rules: [{channels: [hunter2]}]}"}, "rule 1: channels entry 1 is not a name", true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s, expand, err := tt.read(t)
			if tt.late && err == nil {
				_, err = s.Alerts.Delivery()
			} else if tt.late {
				t.Errorf("got %v from reading the settings; want nil", err)
			}
			wantUsage(t, err, expand(tt.want))
			if strings.Contains(err.Error(), "hunter2") {
				t.Errorf("got %q; want no value in it", err)
			}
		})
	}
}

func TestOnlyTheRelayReadsAlertSecrets(t *testing.T) {
	s, _, err := settingsCase{file: "alerts: {channels: {ops: {type: slack, url_file: " + filepath.Join(t.TempDir(), "none") + "}}}"}.read(t)
	if err != nil {
		t.Fatal(err)
	}
	_, err = s.Alerts.Delivery()
	wantUsage(t, err, "channel ops: url_file requires a readable one-line file")
}

func TestDiscordUserAgentHasTheVersion(t *testing.T) {
	agents := make(chan string, 1)
	discord := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		agents <- r.UserAgent()
		io.WriteString(w, `{"id":"1"}`)
	}))
	defer discord.Close()
	s, err := AlertSettings{JSON: `{"channels":{"ops":{"type":"discord","url":"` + discord.URL + `"}}}`}.Delivery()
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Channels[0].Send(t.Context(), alert.Message{}, 0, "text"); err != nil {
		t.Fatal(err)
	}
	if got, want := <-agents, "DiscordBot (agentmbx, "+cmdutil.Version+")"; got != want {
		t.Errorf("got %q; want %q", got, want)
	}
}
