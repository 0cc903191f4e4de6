package cli

import (
	"bytes"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// watchedRelays are relays that refuse every request, and record which of them a command uses.
type watchedRelays struct {
	places  map[string]string // the URL or folder of each relay, by name
	folders []string          // the names of the local relays

	mu   sync.Mutex
	used map[string]bool
}

// A command that reads the settings in a folder warns of this file, and so names the folder.
const misnamedSettings = "config.yaml"

// newWatchedRelays starts the relays in a new working directory, which is also the home.
func newWatchedRelays(t *testing.T) *watchedRelays {
	clitest.NoPlatform(t)
	root := t.TempDir()
	t.Chdir(root)
	t.Setenv("HOME", root)
	t.Setenv("XDG_CONFIG_HOME", root)
	w := &watchedRelays{places: map[string]string{}, used: map[string]bool{}}
	for _, name := range []string{"remote", "prod"} {
		w.places[name] = "http://" + w.serve(t, name, "tcp", "127.0.0.1:0")
	}
	w.places["database"] = "postgres://relay@" + w.serve(t, "database", "tcp", "127.0.0.1:0") + "/relay"
	for name, dir := range map[string]string{"default": ".local/share/agentmbx-relay", "own": "own", "dev": "dev", "named": "named"} {
		testkit.NoError(t, os.MkdirAll(dir, 0o700))
		for _, file := range []string{misnamedSettings, "relay.db"} {
			testkit.NoError(t, os.WriteFile(filepath.Join(dir, file), []byte(name), 0o600))
		}
		w.serve(t, name, "unix", filepath.Join(dir, "admin.sock"))
		w.places[name], w.folders = filepath.Join(root, dir), append(w.folders, name)
	}
	testkit.NoError(t, os.WriteFile("named.yaml", []byte("store_dir: named\n"), 0o600))
	testkit.NoError(t, os.WriteFile("plain.yaml", []byte("port: 1\n"), 0o600))
	testkit.NoError(t, os.WriteFile("database.txt", []byte(w.places["database"]), 0o600))
	for _, line := range []string{"admin token token", "context add prod --token-file token --url $prod", "context add dev --store-dir dev"} {
		w.mustRun(t, line)
	}
	return w
}

// serve starts a relay and returns its address.
func (w *watchedRelays) serve(t *testing.T, name, network, address string) string {
	server := &httptest.Server{Listener: testkit.Must(net.Listen(network, address)), Config: &http.Server{
		Handler: http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
			w.markUsed(name)
			http.Error(rw, `{"error":"not today","code":"REFUSED"}`, http.StatusConflict)
		}),
		ConnState: func(c net.Conn, state http.ConnState) {
			if name == "database" && state == http.StateNew { // its client does not speak HTTP
				w.markUsed(name)
				_ = c.Close()
			}
		},
	}}
	server.Start()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func (w *watchedRelays) markUsed(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.used[name] = true
}

// expand splits text into words, and replaces $NAME with the URL or folder of that relay.
func (w *watchedRelays) expand(text string) []string {
	words := strings.Fields(text)
	for i, word := range words {
		words[i] = os.Expand(word, func(name string) string { return w.places[name] })
	}
	return words
}

func (w *watchedRelays) mustRun(t *testing.T, line string) {
	t.Helper()
	testkit.Equal(t, "the exit code of "+line, Main(t.Context(), w.expand("relay "+line), nil, io.Discard, io.Discard), 0)
}

// run returns what a command line did. It sets env each time, because a command unsets secrets.
func (w *watchedRelays) run(t *testing.T, env, line string) (code int, stderr string, used []string) {
	for _, variable := range w.expand(env) {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	var errw bytes.Buffer
	code = Main(t.Context(), w.expand("relay "+line), strings.NewReader(""), io.Discard, &errw)
	for _, name := range w.folders {
		if strings.Contains(errw.String(), filepath.Join(w.places[name], misnamedSettings)) {
			w.markUsed(name)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	used = slices.Sorted(maps.Keys(w.used))
	clear(w.used)
	return code, errw.String(), used
}

// operatorLine is a command line that works on a relay.
type operatorLine struct {
	path, args string
	cmd        *cobra.Command
}

// operatorLines returns at least one valid line for each operator command that works on a relay.
func operatorLines(t *testing.T) (lines []operatorLine) {
	// The arguments of commands for which "1" for each placeholder is not enough.
	arguments := map[string][]string{
		"admin":                {"--once"},
		"admin profile":        {"heap out"},
		"admin move announce":  {"http://127.0.0.1:1"},
		"admin deny add":       {"--client-id a"},
		"admin quotas set":     {"a --items 1"},
		"admin alerts resolve": {"1 --as discard"},
		"backup":               {"", "copy.db"},
		"backups prune":        {"", "1", "--replaced"},
		"migrate":              {"--to sqlite"},
		"restore":              {"latest", "latest --restart", "token --restart --upload"},
	}
	eachOperatorCommand(t, func(_ *testing.T, cmd *cobra.Command, path string) {
		if slices.Contains([]string{"serve", "keygen", "admin token"}, path) || strings.HasPrefix(path, "context ") {
			return
		}
		var placeholders, flags string
		for _, word := range strings.Fields(strings.Split(cmd.Use, "|")[0])[1:] {
			if word != "[FILE]" && word == strings.ToUpper(word) {
				placeholders += " 1"
			}
		}
		for name, value := range map[string]string{"reason": "test", "yes": "true"} {
			if cmd.Flag(name) != nil {
				flags += " --" + name + "=" + value
			}
		}
		if path == "rekey" { // each of its two forms takes only one of these flags
			lines = append(lines, operatorLine{path, "--reason=test", cmd}, operatorLine{path, "--relay-key --yes", cmd})
			return
		}
		variants := arguments[path]
		if variants == nil {
			variants = []string{placeholders}
		}
		for _, args := range variants {
			lines = append(lines, operatorLine{path, args + flags, cmd})
		}
	})
	return lines
}

func (l operatorLine) isLocalOnly() bool { return l.cmd.Flag("url") == nil }

// mayMeanStore reports whether the line must not choose between a URL and a store's variable.
func (l operatorLine) mayMeanStore() bool {
	isCopy := l.path == "backup" && l.args != ""
	return isCopy || l.isLocalOnly() || l.path == "restore" || l.path == "config show"
}

func (l operatorLine) actsOnStore() bool { return l.path != "config show" && l.path != "config check" }

func anyLine(operatorLine) bool { return true }

// However a relay is selected, every command uses it or refuses. None touches another relay.
//
//test:slow gate
func TestEveryCommandUsesTheSelectedRelay(t *testing.T) {
	w, lines := newWatchedRelays(t), operatorLines(t)
	const (
		url      = "MBX_ADMIN_URL=$remote MBX_ADMIN_TOKEN_FILE=token "
		dir      = "MBX_RELAY_DIR=$own "
		database = "MBX_RELAY_DATABASE_URL=$database "
		railway  = "RAILWAY_SERVICE_NAME=relay RAILWAY_VOLUME_MOUNT_PATH=$own "
	)
	for _, tt := range []struct {
		name, current, env, flags string

		want    string                  // the relays that a command may use; it must use one, or refuse
		refuses func(operatorLine) bool // the lines that exit with 2 instead
		names   string                  // what their error names
	}{
		{name: "nothing", want: "default"},
		{name: "Railway's volume", env: railway, want: "own"},
		{name: "folder variable", env: dir, want: "own"},
		{name: "database variable", env: dir + database, want: "database own"},
		{name: "current context", current: "prod", want: "prod"},
		{name: "current local context", current: "dev", env: railway, want: "dev"},
		{name: "context variable", current: "dev", env: "MBX_CONTEXT=prod " + dir + database, want: "prod"},
		{name: "local context variable", current: "prod", env: "MBX_CONTEXT=dev " + dir, want: "dev"},
		{name: "URL variable", current: "prod", env: url, want: "remote"},

		{name: "folder flag", current: "prod", env: url + dir, flags: "--store-dir named", want: "named"},
		{name: "settings file flag", current: "prod", env: url, flags: "--config named.yaml", want: "named"},
		{name: "context flag", env: url + dir, flags: "--context prod", want: "prod"},
		{name: "local context flag", env: url + dir, flags: "--context dev", want: "dev"},
		{name: "URL flag", env: url + dir + database, flags: "--url $prod", want: "prod"},
		{name: "token flag", env: url + dir, flags: "--token-file token", want: "remote"},

		{name: "URL and folder", env: url + dir, want: "remote", refuses: operatorLine.mayMeanStore, names: "MBX_ADMIN_URL $remote MBX_RELAY_DIR $own"},
		{name: "URL and database", env: url + database, want: "remote", refuses: operatorLine.mayMeanStore, names: "MBX_ADMIN_URL MBX_RELAY_DATABASE_URL"},
		{name: "URL and database file", env: url + "MBX_RELAY_DATABASE_URL_FILE=database.txt", want: "remote", refuses: operatorLine.mayMeanStore, names: "MBX_ADMIN_URL MBX_RELAY_DATABASE_URL_FILE"},
		{name: "URL without a token", env: "MBX_ADMIN_URL=$remote " + dir, refuses: anyLine, names: "MBX_ADMIN_"},
		{name: "URL and local settings", env: url + dir, flags: "--config plain.yaml", refuses: anyLine, names: "MBX_ADMIN_URL"},
		{name: "URL and backup folder", env: url + dir, flags: "--backup-dir backups", refuses: anyLine, names: "MBX_ADMIN_URL"},
		{name: "URL and context", env: url + "MBX_CONTEXT=prod", refuses: anyLine, names: "MBX_ADMIN_URL MBX_CONTEXT"},
		{name: "current context and folder", current: "prod", env: dir, refuses: anyLine, names: "prod MBX_RELAY_DIR"},
		{name: "local context and database", env: database, flags: "--context dev", refuses: anyLine, names: "--context MBX_RELAY_DATABASE_URL"},
		{name: "settings file and folder", env: dir, flags: "--config named.yaml", want: "own", refuses: operatorLine.actsOnStore, names: "--config MBX_RELAY_DIR"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if tt.current != "" {
				w.mustRun(t, "context use "+tt.current)
				defer w.mustRun(t, "context use --none")
			}
			for _, l := range lines {
				if flag, _, _ := strings.Cut(tt.flags, " "); flag != "" && l.cmd.Flag(flag[2:]) == nil {
					continue
				}
				line := l.path + " " + l.args + " " + tt.flags
				code, stderr, used := w.run(t, tt.env, line)
				wantCode, wantNames := -1, ""
				isRemote := tt.want == "remote" || tt.want == "prod"
				needsStore := l.isLocalOnly() || l.path == "restore" && !strings.Contains(l.args, "--restart")
				switch {
				case tt.refuses != nil && tt.refuses(l):
					wantCode, wantNames = cmdutil.CodeUsage, tt.names
				case isRemote && needsStore:
					wantCode, wantNames = cmdutil.CodeRefused, "$"+tt.want
				case len(used) == 0 && needsStore && tt.flags == "--config named.yaml": // with --config, no warning names the folder
				case len(used) == 0 || slices.ContainsFunc(used, func(name string) bool { return !strings.Contains(tt.want, name) }):
					t.Errorf("%s: got the relays %q and %q; want only %s", line, used, stderr, tt.want)
				case isRemote && l.cmd.Flag("yes") != nil:
					wantNames = "relay: $" + tt.want
				}
				if wantCode >= 0 && (code != wantCode || len(used) > 0) {
					t.Errorf("%s: got code %d, the relays %q and %q; want code %d and no relay", line, code, used, stderr, wantCode)
				}
				for _, name := range w.expand(wantNames) {
					testkit.Contains(t, "the output of "+line, stderr, name)
				}
				if strings.Contains(stderr, w.places["database"]) {
					t.Errorf("%s: got %q; want no database URL", line, stderr)
				}
			}
		})
	}
}
