package e2e

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func readBundle(t *testing.T, file string) map[string]string {
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	unpacked, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for r := tar.NewReader(unpacked); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		data, readErr := io.ReadAll(r)
		if err := errors.Join(err, readErr); err != nil {
			t.Fatal(err)
		}
		files[filepath.Base(h.Name)] = string(data)
	}
}

// Every secret is in use, and its service fails with an error that repeats it.
//
//test:smoke
func TestSupportBundleHasNoSecret(t *testing.T) {
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		http.Error(w, fmt.Sprint(r.URL.Path, " ", r.Header.Get("X-ClickHouse-Key"), password), http.StatusForbidden)
	}))
	t.Cleanup(echo.Close)
	key, address := newRelayKey(t), "127.0.0.1:"+quietPort(t)
	configured, hash := newToken(t)
	r := newBucketRelay(t, "MBX_RELAY_KEY="+key.Seed(), "MBX_LOG_LEVEL=debug", "MBX_BACKUP_KEEP=37", "RAILWAY_GIT_COMMIT_SHA=0123abcd",
		"MBX_ADMIN_LISTEN="+address, "MBX_ADMIN_TOKEN_SHA256="+hash, "MBX_HEARTBEAT_URL="+echo.URL+"/planted-heartbeat",
		"MBX_EVIDENCE=on", "MBX_EVIDENCE_SINK=clickhouse", "MBX_EVIDENCE_CLICKHOUSE_DSN=http://relay:planted-password@"+echo.Listener.Addr().String()+"/db",
		`MBX_ALERTS={"channels":{"ops":{"type":"webhook","url":"`+echo.URL+`/planted-webhook","secret":"whsec_plantedplantedplantedplanted0000"}}}`)
	r.key = key.Public()
	r.serveHosts()
	id, envelope := r.alpha.Envelope(r.beta.Host, "planted-subject", "planted-body")
	if _, err := r.alpha.push(r.url, r.key, pushItem{"envelope", id, []pushTarget{{r.beta.Pub().String(), wire.EncodeBase64(envelope)}}}); err != nil {
		t.Fatal(err)
	}
	items := decode[admin.Page[admin.Item]](t, r.run("admin", "items", "list", "--target", "beta", "--json"))
	named := decode[admin.TokenResult](t, r.run("admin", "tokens", "create", "oncall", "--read-only", "--json")).Token
	readOnly := filepath.Join(t.TempDir(), "oncall.token")
	if err := os.WriteFile(readOnly, []byte(named), 0o600); err != nil {
		t.Fatal(err)
	}
	r.run("admin", "items", "hold", "beta", fmt.Sprint(items.Items[0].Seq), "--reason", "it leaks "+named, "--yes").want(t, 0, "")
	if got := r.run("admin", "alerts", "test", "ops"); got.code == 0 {
		t.Fatalf("got %q; want the test alert to fail", got.out)
	}
	r.backup()
	secrets := []string{"planted", named, hash, key.Seed(), r.identity.String(), s3test.SecretAccessKey, wire.EncodeBase64(envelope)[:60]}

	check := func(wantFiles string, args ...string) map[string]string {
		t.Helper()
		file := filepath.Join(t.TempDir(), "bundle.tar.gz")
		args = append([]string{"relay", "support-bundle", file}, args...)
		got := runProgram(t, []string{"MBX_RELAY_KEY=" + key.Seed()}, args...)
		got.want(t, 0, "")
		files := readBundle(t, file)
		if names := strings.Join(slices.Sorted(maps.Keys(files)), " "); names != "client-version.json contents.txt"+wantFiles || !strings.HasPrefix(got.out, files["contents.txt"]) {
			t.Errorf("%q: got %s; want%s and the printed listing\n%s", args, names, wantFiles, got.out)
		}
		for name, text := range files {
			for _, secret := range secrets {
				if before, _, found := strings.Cut(text, secret); found {
					line := before[strings.LastIndexByte(before, '\n')+1:] + secret
					t.Errorf("%q: %s has a secret: %s", args, name, line)
				}
			}
		}
		runProgram(t, nil, args...).want(t, 3, "")
		return files
	}
	const all = " job-runs.json metrics.txt process.log relay-log.json settings.json stacks.txt status.json version.json"
	files := check(all, "--url", "http://"+address, "--token-file", configured)
	for name, want := range map[string]string{"settings.json": `"37"`, "relay-log.json": "it leaks ***", "process.log": "op=hold",
		"job-runs.json": `"backup"`, "stacks.txt": "internal/daemon", "metrics.txt": "# TYPE", "version.json": `"revision"`, "status.json": `"ready"`} {
		if !strings.Contains(files[name], want) {
			t.Errorf("%s lacks %q", name, want)
		}
	}
	check(" job-runs.json metrics.txt relay-log.json status.json", "--url", "http://"+address, "--token-file", readOnly)

	settings := filepath.Join(r.dir, "agentmbx.yaml")
	if err := os.WriteFile(settings, []byte("heartbeat_url: [planted-file\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r.run("config", "reload").want(t, 2, "")
	check(all, "--store-dir", r.dir)
	r.Kill()
	check("", "--store-dir", r.dir)
	if err := os.Remove(settings); err != nil {
		t.Fatal(err)
	}
	check(" job-runs.json relay-log.json shell-settings.json status.json", "--store-dir", r.dir)
	if err := os.WriteFile(filepath.Join(r.dir, "relay.db"), []byte("damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	check(" shell-settings.json", "--store-dir", r.dir)
	runProgram(t, nil, "relay", "support-bundle", t.TempDir(), "--store-dir", t.TempDir()).want(t, 4, "")
}
