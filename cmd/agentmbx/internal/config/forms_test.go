package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func mustRead(t *testing.T, c settingsCase) Settings {
	t.Helper()
	s, _, err := c.read(t)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func valueOf(s Settings, key string) string {
	table := s.Table()
	return table[slices.IndexFunc(table, func(st Setting) bool { return st.Key == key })].value.String()
}

// Each form gives the same value as a variable, in the file and as a flag.
func TestOrdinaryForms(t *testing.T) {
	for _, tt := range []struct{ key, typed, want string }{
		{"init", "YES", "true"},
		{"evidence", "1", "true"},
		{"log_format", "JSON", "json"},
		{"metrics.serve", "false", "off"},
		{"trust_proxy", "Real_IP", "real-ip"},
		{"trust_proxy", "none", ""},
		{"port", "080", "80"},
		{"bind", "[::1]", "::1"},
		{"admin.listen", "Off", ""},
		{"limits.max_queue_bytes", "50MB", "50000000"},
		{"limits.body_bytes_in_flight", "1 GiB", "1073741824"},
		{"limits.max_queue_items", "20,000", "20000"},
		{"limits.retention_days", "3w", "21"},
		{"limits.max_wait_s", "1m", "60"},
		{"evidence_keep", "2 days", "48h0m0s"},
		{"forget_after", "3 months", "2160h0m0s"},
		{"limits.retention_days", "3 months", "90"},
		{"backup.schedule", "@daily", "@daily"},
		{"backup.schedule", "CRON_TZ=Europe/Paris 0  3 * * 7", "CRON_TZ=Europe/Paris 0 3 * * 7"},
		{"drill.schedule", "weekly", "@weekly"},
		{"evidence_keep", "Forever", "off"},
		{"alerts", "best_effort: true", `{"best_effort":true}`},
		{"drill.schedule", "never", "off"},
		{"backup.dir", "~/b", "$HOME/b"},
	} {
		st, _ := findSetting(func(st Setting) bool { return st.Key == tt.key })
		for _, typed := range []string{tt.typed, tt.typed + " ", `"` + tt.typed + "\"\r"} {
			cases := []settingsCase{{env: map[string]string{st.Env[0]: typed}}, {file: fmt.Sprintf("%s: %q", st.Key, typed)}}
			if st.flag != "" {
				cases = append(cases, settingsCase{args: []string{"--" + st.flag + "=" + typed}})
			}
			for _, c := range cases {
				if s, expand, err := c.read(t); err != nil || valueOf(s, tt.key) != expand(tt.want) {
					t.Errorf("%+v: got %q, %v; want %q", c, valueOf(s, tt.key), err, tt.want)
				}
			}
		}
	}
}

var filesThatKeepTen = []string{
	"backup.keep: 10", "Backup:\n  Keep: '10'", "backup:\n  keep: 010", "backup: {keep: 0xa}",
	"\ufeffbackup:\r\n  keep: 10\r\n", "---\nbackup:\n  keep: 10 # ten\n---\n",
	"limits:\n  # polls: 1\nalerts:\nport:\nbind: ''\nbackup:\n  keep: 10",
	"port: &n 10\nbackup:\n  age-identity-file: null\nbackup:\n  keep: *n",
	"\xff\xfe" + strings.Join(strings.Split("backup.keep: 10", ""), "\x00") + "\x00",
}

func TestOrdinaryFiles(t *testing.T) {
	for _, file := range filesThatKeepTen {
		if got := mustRead(t, settingsCase{file: file}).BackupKeep; got != 10 {
			t.Errorf("%q: got %d; want 10", file, got)
		}
	}
}

func TestFileErrorsNameTheLine(t *testing.T) {
	for file, want := range map[string]string{
		"backup:\n\tkeep: 3\n":                                          ":2: invalid YAML: indent with spaces",
		"backup:\n  schedule: */30 * * * *\nport: 1":                    ":2: invalid YAML: put the value in quotes",
		"backup.schedule: @daily\nport: 1":                              ":1: invalid YAML: put the value in quotes",
		"port: 1\nbackup:\n  keep: 3\n dir: x\n":                        ":4: invalid YAML",
		"port: 1\n# caf\xe9\nbind: x":                                   ":2: invalid YAML: save the file as UTF-8",
		"backup.age_recipient:":                                         ":1: backup.age_recipient is empty",
		"backup.dir: off":                                               `:1 is invalid: expected a path`,
		"evidence_keep: none":                                           ":1 is invalid",
		"admin.tls_key: -----BEGIN PRIVATE KEY----- x":                  ":1 is invalid: expected the path of a file",
		"alerts: {channels: {a: {url:hunter2}}}":                        ":1: alerts: a key in { } has no value",
		"backup:\nkeep: 3":                                              `:2: unknown key "keep": did you mean backup.keep?`,
		"backup.keep: 3\nbackup:\n  keep: 4":                            ":3: backup.keep is set twice, also on line 1",
		"backup:\n  dir: ~":                                             ":2: backup.dir: ~ means no value",
		"\nlimits.retention_days: 36h":                                  ":2 is invalid: expected 1 to 3650 whole days",
		"\nlimits.polls: 10.000":                                        `:2 is "10.000"`,
		"alerts:\n  channels:\n    a: " + hook + "\n    b: {type: fax}": ":4: channel b:",
	} {
		s, _, err := settingsCase{file: file}.read(t)
		if err == nil {
			_, err = s.Alerts.Delivery()
		}
		wantUsage(t, err, backup.ConfigFile+want)
	}
}

func TestServiceLinksAreIgnored(t *testing.T) {
	s := mustRead(t, settingsCase{file: "port: 4", env: map[string]string{
		"MBX_RELAY_PORT": "tcp://127.0.0.1:80", "MBX_RELAY_PORT_80_TCP_ADDR": "127.0.0.1",
		"MBX_ADMIN_SERVICE_PORT_HTTP": "80", "MBX_ACCOUNT_SERVICE_HOST": "127.0.0.1", "IBEX_RELAY_SERVICE_PORT": "80",
	}})
	_, err := ReadEvidence()
	if err = errors.Join(err, CheckHostVariables()); err != nil || s.Port != 4 {
		t.Errorf("got port %d, %v; want 4", s.Port, err)
	}
}

func TestEverySecretHasAFileForm(t *testing.T) {
	file := filepath.Join(t.TempDir(), "secret")
	for _, st := range append(new(Settings).Table(), new(EvidenceSettings).Table()...) {
		if !st.secret || st.noFile {
			continue
		}
		t.Run(st.name(), func(t *testing.T) {
			var got string
			st.value = checked(&got, "", nil)
			t.Setenv(st.Env[0]+"_FILE", file)
			read := func(text string, mode os.FileMode) error {
				return errors.Join(os.WriteFile(file, []byte(text), mode), os.Chmod(file, mode), joinFaults(environmentReader().parseValues([]Setting{st})))
			}
			if err := read("\ufeffhunter2\r\n", 0o600); err != nil || got != "hunter2" {
				t.Errorf("got %q, %v; want the file's text", got, err)
			}
			wantUsage(t, read("\n", 0o600), "is empty")
			wantUsage(t, read("hunter2", 0o644), "chmod")
			t.Setenv(st.Env[0], "other")
			wantUsage(t, read("hunter2", 0o600), "are both set")
		})
	}
}

func FuzzParseFile(f *testing.F) {
	for _, file := range append(filesThatKeepTen, "alerts: {channels: {a: "+hook+"}}", "a: [") {
		f.Add([]byte(file))
	}
	position := regexp.MustCompile(`^f:[1-9]\d*: `)
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, err := range parseFile("f", b).errs {
			if !position.MatchString(err.Error()) {
				t.Errorf("got %q; want the file and line first", err)
			}
		}
	})
}

// A shell that reads MBX_RELAY_KEY={"publicKey":…} from a file removes the quotes.
func TestKeyFileWithoutItsQuotes(t *testing.T) {
	key, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	file := string(wire.FormatKeyFile(key))
	for _, typed := range []string{key.Seed(), file, strings.ReplaceAll(file, `"`, "")} {
		s, _, err := settingsCase{env: map[string]string{"MBX_RELAY_KEY": typed}}.read(t)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := wire.ParseKeyFile([]byte(s.Key)); err != nil || got.Public() != key.Public() {
			t.Errorf("a value of %d bytes: got another key, or %v", len(typed), err)
		}
	}
}
