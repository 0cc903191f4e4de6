package e2e

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
)

// evidenceRun runs an evidence command with env, and with all other evidence settings cleared.
func evidenceRun(t *testing.T, env map[string]string, args ...string) (code int, out, errw string) {
	t.Helper()
	for _, st := range new(config.EvidenceSettings).Table() {
		t.Setenv(st.Env[0], env[st.Env[0]])
	}
	for name, value := range env {
		t.Setenv(name, value)
	}
	var outw, errs bytes.Buffer
	code = runMain(append([]string{"evidence"}, args...), strings.NewReader(""), &outw, &errs)
	return code, outw.String(), errs.String()
}

// Each variable is tested at and beyond its bounds. A disabled relay validates them all
// without connecting, so the addresses need not exist.
func TestEvidenceSettings(t *testing.T) {
	const postgres, clickhouse = "postgres://secret:secret@127.0.0.1:1/secret", "http://secret:secret@127.0.0.1:1/secret"
	tests := []struct {
		name      string
		good, bad []string
	}{
		{"IBEX_ENV", []string{"production", strings.Repeat("e", 64)}, []string{"two words", strings.Repeat("e", 65)}},
		{"IBEX_RELAY_ENABLED", []string{"false", "0", "No"}, []string{"maybe", "2"}},
		{"IBEX_RELAY_SOURCE", []string{"postgres", "sqlite", "Postgres"}, []string{"mysql"}},
		{"IBEX_RELAY_SINK", []string{"clickhouse", "jsonl", "sqlite"}, []string{"postgres"}},
		{"IBEX_RELAY_POSTGRES_DSN", []string{postgres}, []string{"postgres://secret:%zz@h/db", "secret"}},
		{"IBEX_APP_POSTGRES_DSN", []string{postgres}, []string{"postgres://secret:%zz@h/db"}},
		{"IBEX_ADMIN_POSTGRES_DSN", []string{postgres}, []string{"postgres://secret:%zz@h/db"}},
		{"IBEX_RELAY_CLICKHOUSE_DSN", []string{clickhouse, "clickhouse://secret"}, []string{"secret", "tcp://secret:9000"}},
		{"IBEX_RELAY_SQLITE_PATH", []string{"evidence.db"}, nil},
		{"IBEX_RELAY_JSONL_PATH", []string{"evidence.jsonl"}, nil},
		{"IBEX_RELAY_JSONL_MIB", []string{"1", "10240", "1GiB"}, []string{"0", "10241", "11GiB"}},
		{"IBEX_RELAY_POLL_INTERVAL", []string{"500ms", "5m"}, []string{"499ms", "5m1ms", "2", "-1s"}},
		{"IBEX_RELAY_BATCH_SIZE", []string{"1", "256"}, []string{"0", "257", "ten"}},
		{"IBEX_RELAY_MAX_ATTEMPTS", []string{"1", "100"}, []string{"0", "101"}},
		{"IBEX_RELAY_RECOVER_AFTER", []string{"1s", "1h"}, []string{"999ms", "1h1s"}},
		{"IBEX_RELAY_OPERATION_TIMEOUT", []string{"1s", "5m"}, []string{"999ms", "5m1s"}},
		{"IBEX_RELAY_ERROR_BACKOFF", []string{"500ms", "1m"}, []string{"499ms", "61s"}},
		{"IBEX_SHUTDOWN_TIMEOUT", []string{"1s", "10m"}, []string{"0s", "11m"}},
		{"IBEX_RELAY_LISTEN", []string{"127.0.0.1:0", "0.0.0.0:9464", "off"}, []string{"9464", "127.0.0.1:65536", ":9464"}},
		{"MBX_LOG_FORMAT", []string{"text", "json"}, []string{"xml"}},
	}
	var names []string
	for _, tt := range tests {
		names = append(names, tt.name)
		t.Run(tt.name, func(t *testing.T) {
			for _, value := range tt.good {
				env := map[string]string{"IBEX_ENV": "test", tt.name: value}
				if code, out, errw := evidenceRun(t, env, "relay"); code != 0 || !strings.Contains(out+errw, "disabled") {
					t.Errorf("%s: got code %d, %s%s; want 0, and why", value, code, out, errw)
				}
			}
			for _, value := range tt.bad {
				env := map[string]string{"IBEX_ENV": "test", tt.name: value}
				code, out, errw := evidenceRun(t, env, "relay")
				if code != 2 || out != "" || !strings.HasPrefix(errw, "agentmbx: "+tt.name+" is ") || strings.Count(errw, "\n") != 1 || strings.Contains(errw, "secret") {
					t.Errorf("%s: got code %d, %s%s; want 2 and a line that names it", value, code, out, errw)
				}
			}
		})
	}
	for i, st := range new(config.EvidenceSettings).Table() {
		if i >= len(names) || names[i] != st.Env[0] {
			t.Fatalf("%s is not tested in its place", st.Env[0])
		}
	}
}

// An evidence relay that cannot start exits with the right code and message. No secret may
// be printed or left in the environment.
func TestEvidenceRelayStarts(t *testing.T) {
	dir := t.TempDir()
	db := filepath.Join(dir, "evidence.db")
	notes := filepath.Join(dir, "notes.txt")
	if err := os.WriteFile(notes, []byte("this is no database, whatever it may be called"), 0o600); err != nil {
		t.Fatal(err)
	}
	const postgres, clickhouse = "postgres://secret:secret@127.0.0.1:1/secret", "http://secret:secret@127.0.0.1:1/secret"
	on := func(pairs ...string) map[string]string {
		env := map[string]string{"IBEX_ENV": "test", "IBEX_RELAY_ENABLED": "true", "IBEX_RELAY_LISTEN": "127.0.0.1:0"}
		for i := 0; i < len(pairs); i += 2 {
			env[pairs[i]] = pairs[i+1]
		}
		return env
	}
	tests := []struct {
		name string
		env  map[string]string
		code int
		want string
	}{
		{"no environment", map[string]string{}, 1, "IBEX_ENV is missing"},
		{"no environment, and more that is wrong", map[string]string{"IBEX_RELAY_BATCH_SIZE": "0"}, 1, "IBEX_ENV is missing"},
		{"a setting that is none", on("IBEX_RELAY_BATCHSIZE", "3"), 2, `"IBEX_RELAY_BATCHSIZE" is not a known setting`},
		{"no DSN", on(), 1, "IBEX_RELAY_POSTGRES_DSN is missing: set it, because IBEX_RELAY_SOURCE is postgres; IBEX_RELAY_CLICKHOUSE_DSN is missing: set it, because IBEX_RELAY_SINK is clickhouse"},
		{"one DSN", on("IBEX_RELAY_POSTGRES_DSN", postgres), 1, "IBEX_RELAY_CLICKHOUSE_DSN is missing"},
		{"the other", on("IBEX_RELAY_CLICKHOUSE_DSN", clickhouse), 1, "IBEX_RELAY_POSTGRES_DSN is missing"},
		{"no paths", on("IBEX_RELAY_SOURCE", "sqlite", "IBEX_RELAY_SINK", "jsonl"), 1, "IBEX_RELAY_SQLITE_PATH is missing: set it, because IBEX_RELAY_SOURCE is sqlite; IBEX_RELAY_JSONL_PATH is missing: set it, because IBEX_RELAY_SINK is jsonl"},
		{"an outbox that can't be reached", on("IBEX_RELAY_POSTGRES_DSN", postgres, "IBEX_RELAY_CLICKHOUSE_DSN", clickhouse), 1, "the outbox: PostgreSQL: cannot connect: connection refused"},
		{"a sink that can't be reached", on("IBEX_RELAY_SOURCE", "sqlite", "IBEX_RELAY_SQLITE_PATH", db, "IBEX_RELAY_CLICKHOUSE_DSN", clickhouse), 1, "the sink: no response from ClickHouse: connection refused"},
		{"an outbox that is none", on("IBEX_RELAY_SOURCE", "sqlite", "IBEX_RELAY_SINK", "sqlite", "IBEX_RELAY_SQLITE_PATH", notes), 3, "is another program's database"},
		{"a port that is taken", on("IBEX_RELAY_SOURCE", "sqlite", "IBEX_RELAY_SINK", "sqlite", "IBEX_RELAY_SQLITE_PATH", db, "IBEX_RELAY_LISTEN", "192.0.2.1:1"), 1, "choose another IBEX_RELAY_LISTEN"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			code, out, errw := evidenceRun(t, tt.env, "relay")
			if code != tt.code || !strings.Contains(errw, tt.want) {
				t.Errorf("got code %d, %s; want %d, %s", code, errw, tt.code, tt.want)
			}
			if strings.Contains(out+errw, "secret") {
				t.Errorf("got a secret: %s%s", out, errw)
			}
			for _, name := range []string{"IBEX_RELAY_POSTGRES_DSN", "IBEX_RELAY_CLICKHOUSE_DSN"} {
				if v, is := os.LookupEnv(name); is && v != "" {
					t.Errorf("%s is still in the environment", name)
				}
			}
		})
	}
}
