package config

import (
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
)

// A settingsCase is a command line with its environment and files. $STORE and $HOME expand
// to temporary folders. file is written to the store's folder, and config to $HOME/my.yaml.
type settingsCase struct {
	name   string
	args   []string
	env    map[string]string
	file   string
	config string
}

// read reads the settings as a command with every flag would.
func (c settingsCase) read(t *testing.T) (s Settings, expand func(string) string, err error) {
	t.Helper()
	store, home := t.TempDir(), t.TempDir()
	expand = strings.NewReplacer("$STORE", store, "$HOME", home).Replace
	for _, st := range new(Settings).Table() {
		for _, name := range st.Env {
			t.Setenv(name, "") // empty counts as unset
		}
	}
	t.Setenv("HOME", home)
	t.Setenv("MBX_RELAY_DIR", store)
	for k, v := range c.env {
		t.Setenv(k, expand(v))
	}
	for path, content := range map[string]string{
		filepath.Join(store, backup.ConfigFile): c.file,
		filepath.Join(home, "my.yaml"):          c.config,
	} {
		if content == "" {
			continue
		}
		if err := os.WriteFile(path, []byte(expand(content)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := &cobra.Command{}
	r := Bind(cmd, "store-dir", "port", "bind", "trust-proxy", "public-url", "backup-dir", "init")
	var args []string
	for _, a := range c.args {
		args = append(args, expand(a))
	}
	if err := cmd.ParseFlags(args); err != nil {
		t.Fatal(err)
	}
	s, err = r.Read()
	return s, expand, err
}

func TestSettingsDefaults(t *testing.T) {
	s, expand, err := settingsCase{env: map[string]string{"MBX_RELAY_DIR": ""}}.read(t)
	want := Settings{
		StoreDir:       expand("$HOME/.local/share/agentmbx-relay"),
		Port:           7374,
		Bind:           "127.0.0.1",
		CheckPublicURL: true,
		LogFormat:      "text",
		LogLevel:       "info",
		Accounts:       AccountSettings{Authority: "host-key"},
		Metrics:        MetricsSettings{Serve: "token"},
		BackupDir:      expand("$HOME/.local/share/agentmbx-relay/backups"),
		BackupSchedule: "17 3 * * *",
		BackupKeep:     7,
		WaitingMail:    "auto",
		DrillSchedule:  "43 4 * * 0",
		Evidence:       RelayEvidence{Sink: "sqlite", Keep: 90 * 24 * time.Hour},
		Limits:         relay.DefaultLimits(),
	}
	want.Limits.BodyBytesInFlight = 42 << 20
	want.Memory.Memory = relay.Memory{Bytes: 512 << 20, Source: "default", NeededBytes: 512 << 20, GoLimit: 326_788_710, Polls: 20_000, Connections: 630, BodyBytesInFlight: 42 << 20}
	if err != nil || !reflect.DeepEqual(s, want) {
		t.Errorf("got %+v, %v; want %+v", s, err, want)
	}
}

func TestSettingsPrecedence(t *testing.T) {
	port := func(s Settings) any { return s.Port }
	dir := func(s Settings) any { return s.StoreDir }
	proxy := func(s Settings) any { return s.TrustProxy }
	days := func(s Settings) any { return int(s.Limits.RetentionDays) }
	keep := func(s Settings) any { return s.Evidence.Keep.String() }
	tests := []struct {
		settingsCase
		get  func(Settings) any
		want any
	}{
		{settingsCase{name: "flag first", args: []string{"--port", "1"}, env: map[string]string{"MBX_RELAY_PORT": "2", "PORT": "3"}, file: "port: 4"}, port, 1},
		{settingsCase{name: "flag of the default's value", args: []string{"--port", "7374"}, env: map[string]string{"MBX_RELAY_PORT": "2"}}, port, 7374},
		{settingsCase{name: "own variable before PORT", env: map[string]string{"MBX_RELAY_PORT": "2", "PORT": "3"}, file: "port: 4"}, port, 2},
		{settingsCase{name: "PORT before the file", env: map[string]string{"PORT": "3"}, file: "port: 4"}, port, 3},
		{settingsCase{name: "empty variable is unset", env: map[string]string{"MBX_RELAY_PORT": "", "PORT": "3"}}, port, 3},
		{settingsCase{name: "file before the default", file: "port: 4"}, port, 4},
		{settingsCase{name: "port 0", args: []string{"--port=0"}}, port, 0},
		{settingsCase{name: "leading zero is not octal", env: map[string]string{"PORT": "010"}}, port, 10},
		{settingsCase{name: "store by flag", args: []string{"--store-dir", "$STORE/a/../b"}}, dir, "$STORE/b"},
		{settingsCase{name: "store on Railway", env: map[string]string{"MBX_RELAY_DIR": "", "RAILWAY_VOLUME_MOUNT_PATH": "$STORE/vol"}}, dir, "$STORE/vol"},
		{settingsCase{name: "own store variable before Railway's", env: map[string]string{"RAILWAY_VOLUME_MOUNT_PATH": "$STORE/vol"}}, dir, "$STORE"},
		{settingsCase{name: "store in --config", args: []string{"--config", "$HOME/my.yaml"}, env: map[string]string{"MBX_RELAY_DIR": ""}, config: "store_dir: $HOME/x"}, dir, "$HOME/x"},
		{settingsCase{name: "variable before --config", args: []string{"--config", "$HOME/my.yaml"}, config: "store_dir: $HOME/x"}, dir, "$STORE"},
		{settingsCase{name: "--config instead of the store's file", args: []string{"--config", "$HOME/my.yaml"}, file: "port: 4\nbogus: 1", config: "port: 5"}, port, 5},
		{settingsCase{name: "proxy flag alone", args: []string{"--trust-proxy"}}, proxy, "xff"},
		{settingsCase{name: "proxy flag with a mode", args: []string{"--trust-proxy=real-ip"}, file: "trust_proxy: xff"}, proxy, "real-ip"},
		{settingsCase{name: "proxy 1", env: map[string]string{"MBX_RELAY_TRUST_PROXY": "1"}}, proxy, "xff"},
		{settingsCase{name: "proxy true in the file", file: "trust_proxy: true"}, proxy, "xff"},
		{settingsCase{name: "proxy 1 in the file", file: "trust_proxy: 1"}, proxy, "xff"},
		{settingsCase{name: "proxy switched off", env: map[string]string{"MBX_RELAY_TRUST_PROXY": "0"}, file: "trust_proxy: cloudflare"}, proxy, ""},
		{settingsCase{name: "retention", env: map[string]string{"MBX_RELAY_RETENTION_DAYS": "3"}}, days, 3},
		{settingsCase{name: "retention as a limit", env: map[string]string{"MBX_RELAY_LIMIT_RETENTION_DAYS": "4"}}, days, 4},
		{settingsCase{name: "retention in the file", file: "limits:\n  retention_days: 5"}, days, 5},
		{settingsCase{name: "public URL", env: map[string]string{"MBX_RELAY_PUBLIC_URL": "https://relay.example/mail/"}},
			func(s Settings) any { return s.PublicURL }, "https://relay.example/mail"},
		{settingsCase{name: "all interfaces", args: []string{"--bind", "::"}}, func(s Settings) any { return s.Bind }, "::"},
		{settingsCase{name: "host name", args: []string{"--bind", "localhost"}}, func(s Settings) any { return s.Bind }, "localhost"},
		{settingsCase{name: "log format", file: "log_format: json"}, func(s Settings) any { return s.LogFormat }, "json"},
		{settingsCase{name: "backups of a store", args: []string{"--store-dir", "$STORE/x"}}, func(s Settings) any { return s.BackupDir }, "$STORE/x/backups"},
		{settingsCase{name: "backups elsewhere", file: "backup: {dir: $HOME/b, keep: 3}"}, func(s Settings) any { return s.BackupDir }, "$HOME/b"},
		{settingsCase{name: "backups kept", file: "backup: {dir: $HOME/b, keep: 3}"}, func(s Settings) any { return s.BackupKeep }, 3},
		{settingsCase{name: "scheduled backups off", env: map[string]string{"MBX_BACKUP_SCHEDULE": "off"}}, func(s Settings) any { return s.BackupSchedule }, "off"},
		{settingsCase{name: "drills", file: "drill:\n  schedule: 0 5 1 * *"}, func(s Settings) any { return s.DrillSchedule }, "0 5 1 * *"},
		{settingsCase{name: "admin API over TCP", file: "admin: {listen: \"127.0.0.1:7375\"}"}, func(s Settings) any { return s.Admin.Listen }, "127.0.0.1:7375"},
		{settingsCase{name: "admin API switched off", env: map[string]string{"MBX_ADMIN_LISTEN": "off"}, file: "admin: {listen: \"127.0.0.1:7375\"}"}, func(s Settings) any { return s.Admin.Listen }, ""},
		{settingsCase{name: "a token's hash", env: map[string]string{"MBX_ADMIN_READONLY_TOKEN_SHA256": strings.Repeat("0A", 32)}},
			func(s Settings) any { return s.Admin.ReadOnlyToken[31] }, byte(10)},
		{settingsCase{name: "a certificate", env: map[string]string{"MBX_ADMIN_TLS_CERT": "$HOME/c.pem"}}, func(s Settings) any { return s.Admin.TLSCert }, "$HOME/c.pem"},
		{settingsCase{name: "metrics on the admin API", env: map[string]string{"MBX_METRICS": "admin"}, file: "metrics: {serve: off}"}, func(s Settings) any { return s.Metrics.Serve }, "admin"},
		{settingsCase{name: "metrics token", file: "metrics: {token_sha256: " + strings.Repeat("0a", 32) + "}"}, func(s Settings) any { return s.Metrics.Token[31] }, byte(10)},
		{settingsCase{name: "evidence kept for days", env: map[string]string{"MBX_EVIDENCE_KEEP": "7d"}}, keep, "168h0m0s"},
		{settingsCase{name: "evidence kept for hours", file: "evidence_keep: 12h"}, keep, "12h0m0s"},
		{settingsCase{name: "evidence kept for ever", file: "evidence_keep: off"}, keep, "0s"},
		{settingsCase{name: "comments only", file: "# nothing\n"}, port, 7374},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s, expand, err := tt.read(t)
			want := tt.want
			if w, ok := want.(string); ok {
				want = expand(w)
			}
			if got := tt.get(s); err != nil || got != want {
				t.Errorf("got %v, %v; want %v", got, err, want)
			}
		})
	}
}

// Every limit can be set by its variable and its key, to both of its bounds.
func TestSettingsLimits(t *testing.T) {
	var def relay.Limits
	for i, f := range relay.LimitFields(&def) {
		name := "MBX_RELAY_LIMIT_" + strings.ToUpper(f.Name)
		for _, bound := range []int64{f.Min, f.Max} {
			v := itoa(bound)
			for _, c := range []settingsCase{
				{name: name + "=" + v, env: map[string]string{name: v, "MBX_RELAY_LIMIT_MAX_ITEM_BYTES": "1024"}},
				{name: f.Name + ": " + v, file: "limits: {" + f.Name + ": " + v + "}", env: map[string]string{"MBX_RELAY_LIMIT_MAX_ITEM_BYTES": "1024"}},
			} {
				if f.Name == "max_item_bytes" {
					delete(c.env, "MBX_RELAY_LIMIT_MAX_ITEM_BYTES")
					if c.file == "" {
						c.env[name] = v
					}
				}
				t.Run(c.name, func(t *testing.T) {
					s, _, err := c.read(t)
					if err != nil {
						t.Fatal(err)
					}
					if got := *relay.LimitFields(&s.Limits)[i].Value; got != bound {
						t.Errorf("got %d; want %d", got, bound)
					}
				})
			}
		}
		for _, out := range []int64{f.Min - 1, f.Max + 1} {
			c := settingsCase{env: map[string]string{name: itoa(out)}}
			t.Run(name+"="+itoa(out), func(t *testing.T) {
				_, _, err := c.read(t)
				wantUsage(t, err, name+` is "`+itoa(out)+`": expected `+itoa(f.Min)+" to "+itoa(f.Max))
			})
		}
	}
}

func TestSettingsRefused(t *testing.T) {
	tests := []struct {
		settingsCase
		want string // part of the error
	}{
		{settingsCase{name: "port flag", args: []string{"--port", "65536"}}, `--port is "65536": expected 0 to 65535`},
		{settingsCase{name: "port variable", env: map[string]string{"PORT": "-1"}}, `PORT is "-1": expected 0 to 65535`},
		{settingsCase{name: "port in the file", file: "port: 70000"}, `port in $STORE/agentmbx.yaml:1 is "70000": expected 0 to 65535`},
		{settingsCase{name: "no number", env: map[string]string{"MBX_RELAY_PORT": "http"}}, `MBX_RELAY_PORT is "http": expected 0 to 65535`},
		{settingsCase{name: "hexadecimal", env: map[string]string{"MBX_RELAY_PORT": "0x10"}}, `MBX_RELAY_PORT is "0x10"`},
		{settingsCase{name: "too large for an integer", env: map[string]string{"MBX_RELAY_LIMIT_POLLS": "99999999999999999999"}}, "MBX_RELAY_LIMIT_POLLS is"},
		{settingsCase{name: "limit in the file", file: "limits:\n  max_batch: 0"}, `limits.max_batch in $STORE/agentmbx.yaml:2 is "0": expected 1 to 10000`},
		{settingsCase{name: "mistyped limit", env: map[string]string{"MBX_RELAY_LIMIT_MAXBATCH": "1"}}, `"MBX_RELAY_LIMIT_MAXBATCH" is not a known setting: did you mean MBX_RELAY_LIMIT_MAX_BATCH?`},
		{settingsCase{name: "unknown setting", env: map[string]string{"MBX_RELAY_OPEN": "no"}}, `"MBX_RELAY_OPEN" is not a known setting`},
		{settingsCase{name: "unknown authority", env: map[string]string{"MBX_RELAY_AUTHORITY": "oauth"}}, `MBX_RELAY_AUTHORITY is "oauth": expected host-key, approval or jwks`},
		{settingsCase{name: "a folder as the file", args: []string{"--config", "/"}}, "/ is not a regular file"},
		{settingsCase{name: "retention", env: map[string]string{"MBX_RELAY_RETENTION_DAYS": "0"}}, `MBX_RELAY_RETENTION_DAYS is "0": expected 1 to 3650`},
		{settingsCase{name: "proxy", env: map[string]string{"MBX_RELAY_TRUST_PROXY": "nginx"}}, `MBX_RELAY_TRUST_PROXY is "nginx": expected xff, cloudflare, real-ip or off`},
		{settingsCase{name: "no schedule", env: map[string]string{"MBX_BACKUP_SCHEDULE": "often"}}, `MBX_BACKUP_SCHEDULE is "often": expected five cron fields, a descriptor such as @daily, or off: expected 5 fields`},
		{settingsCase{name: "a schedule with an unknown time zone", file: "drill: {schedule: CRON_TZ=Europe/Pariss 3 3 * * *}"}, "drill.schedule in $STORE/agentmbx.yaml:1 is"},
		{settingsCase{name: "schedule with an invalid hour", env: map[string]string{"MBX_DRILL_SCHEDULE": "3 24 * * *"}}, "MBX_DRILL_SCHEDULE is"},
		{settingsCase{name: "no backup kept", env: map[string]string{"MBX_BACKUP_KEEP": "0"}}, `MBX_BACKUP_KEEP is "0": expected 1 to 1000`},
		{settingsCase{name: "mistyped backup setting", env: map[string]string{"MBX_BACKUP_KEEPS": "1"}}, `"MBX_BACKUP_KEEPS" is not a known setting`},
		{settingsCase{name: "admin address without a port", env: map[string]string{"MBX_ADMIN_LISTEN": "127.0.0.1"}}, `MBX_ADMIN_LISTEN is "127.0.0.1": expected host:port, or off`},
		{settingsCase{name: "admin address without a host", env: map[string]string{"MBX_ADMIN_LISTEN": ":7375"}}, `MBX_ADMIN_LISTEN is ":7375": expected host:port, or off`},
		{settingsCase{name: "admin port out of range", env: map[string]string{"MBX_ADMIN_LISTEN": "127.0.0.1:65536"}}, "MBX_ADMIN_LISTEN is"},
		{settingsCase{name: "no hash", file: "admin: {token_sha256: abc}"}, "admin.token_sha256 in $STORE/agentmbx.yaml:1 is refused (not shown, it may be a token): expected the SHA-256 of a token"},
		{settingsCase{name: "a token in place of a file", env: map[string]string{"MBX_ADMIN_TOKEN": "x"}}, `"MBX_ADMIN_TOKEN" is not a known setting`},
		{settingsCase{name: "zero evidence retention", env: map[string]string{"MBX_EVIDENCE_KEEP": "0"}}, `MBX_EVIDENCE_KEEP is "0": expected days such as 90d`},
		{settingsCase{name: "mistyped metrics setting", env: map[string]string{"MBX_METRIC": "off"}}, `"MBX_METRIC" is not a known setting`},
		{settingsCase{name: "mistyped admin setting", env: map[string]string{"MBX_ADMIN_TLS_CERTS": "x"}}, `"MBX_ADMIN_TLS_CERTS" is not a known setting`},
		{settingsCase{name: "bind with a port", args: []string{"--bind", "127.0.0.1:80"}}, `--bind is "127.0.0.1:80"`},
		{settingsCase{name: "mistyped address", args: []string{"--bind", "127.0.0"}}, `--bind is "127.0.0"`},
		{settingsCase{name: "empty flag", args: []string{"--bind", ""}}, "--bind is empty"},
		{settingsCase{name: "empty store", args: []string{"--store-dir", ""}}, "--store-dir is empty"},
		{settingsCase{name: "URL without a scheme", args: []string{"--public-url", "relay.example"}}, `--public-url is "relay.example"`},
		{settingsCase{name: "URL of another scheme", args: []string{"--public-url", "ftp://relay.example"}}, "--public-url is"},
		{settingsCase{name: "URL with a query", args: []string{"--public-url", "https://relay.example/?"}}, "without a user, query or fragment"},
		{settingsCase{name: "log format", env: map[string]string{"MBX_LOG_FORMAT": "xml"}}, `MBX_LOG_FORMAT is "xml": expected text or json`},
		{settingsCase{name: "unknown key", file: "port: 1\nprot: 2"}, `$STORE/agentmbx.yaml:2: unknown key "prot"`},
		{settingsCase{name: "unknown key, nested", file: "limits:\n  max_batches: 2"}, `$STORE/agentmbx.yaml:2: unknown key "limits.max_batches"`},
		{settingsCase{name: "unknown key in --config", args: []string{"--config", "$HOME/my.yaml"}, config: "prot: 2"}, `$HOME/my.yaml:1: unknown key "prot"`},
		{settingsCase{name: "unknown key without a value", file: "prot:"}, `unknown key "prot"`},
		{settingsCase{name: "merge key", file: "<<: {port: 1}"}, `unknown key "<<"`},
		{settingsCase{name: "key twice", file: "port: 1\nport: 2"}, "agentmbx.yaml:2: port is set twice"},
		{settingsCase{name: "fraction", file: "port: 80.5"}, "expected 0 to 65535, a whole number"},
		{settingsCase{name: "boolean for a number", file: "port: true"}, "expected 0 to 65535, a whole number"},
		{settingsCase{name: "list for a number", file: "port: [1]"}, "expected 0 to 65535, a whole number"},
		{settingsCase{name: "number for a text", file: "bind: 1"}, "expected an IP address"},
		{settingsCase{name: "number for a group", file: "limits: 3"}, "such as \"limits.max_item_bytes: "},
		{settingsCase{name: "list for a file", file: "- port"}, "expected settings as key: value"},
		{settingsCase{name: "two documents", file: "port: 1\n---\nport: 2"}, "more than one YAML document"},
		{settingsCase{name: "invalid YAML", file: "port: [1"}, "$STORE/agentmbx.yaml:1: invalid YAML"},
		{settingsCase{name: "store dir in the store", file: "store_dir: /tmp"}, "store_dir cannot be set in the store's own file"},
		{settingsCase{name: "no such file", args: []string{"--config", "$HOME/none.yaml"}}, "$HOME/none.yaml"},
		{settingsCase{name: "huge file", file: "#" + strings.Repeat("x", maxSettingsFile)}, "is over 1048576 bytes"},
		{settingsCase{name: "no home", env: map[string]string{"HOME": "", "MBX_RELAY_DIR": ""}}, "set --store-dir or MBX_RELAY_DIR"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, expand, err := tt.read(t)
			wantUsage(t, err, expand(tt.want))
		})
	}
}

// An error must not quote a misplaced value that may be a secret.
func TestSettingsErrorsHideSecrets(t *testing.T) {
	for _, c := range []settingsCase{
		{name: "password in a URL", args: []string{"--public-url", "https://me:hunter2@relay.example"}},
		{name: "URL that does not parse", args: []string{"--public-url", "https://me:hunter2@relay.example:x"}},
		{name: "under a wrong key", file: "token: hunter2"},
		{name: "wrong type", file: "port: hunter2"},
		{name: "invalid YAML", file: "port: {hunter2"},
		{name: "a token instead of its hash", env: map[string]string{"MBX_ADMIN_TOKEN_SHA256": "hunter2"}},
		{name: "a token instead of its hash in the file", file: "admin: {readonly_token_sha256: hunter2}"},
		{name: "a token in the environment", env: map[string]string{"MBX_ADMIN_TOKEN": "hunter2"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, _, err := c.read(t)
			wantUsage(t, err, "")
			if strings.Contains(err.Error(), "hunter2") {
				t.Errorf("got %q; want no value in it", err)
			}
		})
	}
}

func itoa(n int64) string { return strconv.FormatInt(n, 10) }

func wantUsage(t *testing.T, err error, part string) {
	t.Helper()
	if err == nil {
		t.Fatalf("got nil; want an error with %q", part)
	}
	if code := cmdutil.ExitCode(err); code != cmdutil.CodeUsage || !strings.Contains(err.Error(), part) || strings.Contains(err.Error(), "\n") {
		t.Errorf("got %q, exit code %d; want one line with %q and code 2", err, code, part)
	}
}
