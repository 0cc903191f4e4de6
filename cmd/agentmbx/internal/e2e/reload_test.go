package e2e

//test:file raceprogram

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// configured is a relay with a settings file in its store directory.
type configured struct {
	*process
	dir string
}

func serveConfigured(t *testing.T, yaml string, env ...string) configured {
	t.Helper()
	c := configured{&process{t: t}, t.TempDir()}
	c.write("agentmbx.yaml", yaml)
	c.process = serve(t, c.dir, env...)
	return c
}

func (c configured) write(name, text string) (path string) {
	c.t.Helper()
	path = filepath.Join(c.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
	return path
}

// command runs agentmbx relay, checks its exit code and returns its output.
func (c configured) command(code int, args ...string) string {
	c.t.Helper()
	cmd := plainProgram(c.t, []string{"MBX_RELAY_DIR=" + c.dir}, append([]string{"relay"}, args...)...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code {
		c.t.Fatalf("%s: got %v; want exit code %d\n%s", args, err, code, out)
	}
	return testkit.WithoutSlowNotices(string(out))
}

// reload replaces the settings file, reloads it and checks the reported keys.
func (c configured) reload(yaml, applied, needRestart string) {
	c.t.Helper()
	c.write("agentmbx.yaml", yaml)
	out := c.command(0, "config", "reload", "--json")
	var res admin.ReloadResult
	err := json.Unmarshal([]byte(out), &res)
	sorted := func(keys []string) string { return strings.Join(slices.Sorted(slices.Values(keys)), " ") }
	if err != nil || sorted(res.Applied) != applied || sorted(res.NeedRestart) != needRestart || strings.Contains(out, "null") {
		c.t.Fatalf("got %s; want %q applied and a restart for %q", out, applied, needRestart)
	}
}

func wantResponse(t *testing.T, url, token string, status int, text string) {
	t.Helper()
	req, err := http.NewRequest("GET", url, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+token)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != status || !strings.Contains(string(body), text) {
		t.Errorf("%s with token %q: got %d, %v, %.500s; want %d and %q", url, token, resp.StatusCode, err, body, status, text)
	}
}

func TestReloadSettings(t *testing.T) {
	t.Parallel()
	c := serveConfigured(t, fmt.Sprintf("backup: {schedule: %q}\ndrill: {schedule: %q}", backupSchedule, drillSchedule),
		"MBX_BACKUP_SCHEDULE=", "MBX_DRILL_SCHEDULE=", openMetrics)
	const changed = "limits: {retention_days: 1}\nbackup: {schedule: '@yearly', keep: 3}\ndrill: {schedule: '@monthly'}\n"
	c.reload(changed+"trust_proxy: xff", "backup.keep backup.schedule drill.schedule limits.retention_days", "trust_proxy")
	wantSubstrings(t, c.command(0, "config", "reload"), "applied: none\nneeds a restart: trust_proxy\n")

	for i, bad := range []string{"{", "backup: {keep: many}", "alerts: {channels: {ops: {type: pigeon}}}", "admin: {listen: '0.0.0.0:0'}"} {
		c.write("agentmbx.yaml", "limits: {retention_days: 2}\n"+bad)
		wantSubstrings(t, c.command(2, "config", "reload"), "configuration not reloaded")
		c.WaitForText("configuration not reloaded", 2*i+1)
		c.hangUp("configuration not reloaded")
	}
	wantResponse(t, c.url+"/v2/relay/info", "", 200, `"retention_days":1,`)
	wantResponse(t, c.url+"/metrics", "", 200, "retention_seconds 86400\n")

	c.reload(changed, "", "")
	wantSubstrings(t, c.command(0, "admin", "jobs"), "@yearly", "@monthly")
	wantSubstrings(t, c.command(0, "log", "--op", "config-reload", "--json"), "cli:", "signal:SIGHUP", "backup.keep")
	c.Kill()
	wantSubstrings(t, c.command(4, "config", "reload"), "no relay is running")
}

func TestReloadReportsMailThatKeepsItsExpiry(t *testing.T) {
	t.Parallel()
	c := serveConfigured(t, "")
	alpha, beta := newClient("alpha"), newClient("beta")
	alpha.enrol(t, c.url)
	beta.enrol(t, c.url)
	testkit.Must(alpha.push(c.url, relayKey(t, c.url), alpha.item(beta)))
	const warning = "1 queued item keeps its earlier expiry time"
	c.write("agentmbx.yaml", "limits: {retention_days: 20}")
	wantSubstrings(t, c.command(0, "config", "reload", "--dry-run"), warning)
	c.hangUp(warning)
	c.write("agentmbx.yaml", "limits: {retention_days: 30}")
	wantSubstrings(t, c.command(0, "config", "reload", "--json"), warning, `"earlier_expiry"`)
}

func TestReloadNeverOpensMetricsByAccident(t *testing.T) {
	t.Parallel()
	const token, key = "the-token-for-metrics", "metrics.token_sha256"
	hash := fmt.Sprintf("token_sha256: %x", sha256.Sum256([]byte(token)))
	c := serveConfigured(t, "")
	wantResponse(t, c.url+"/metrics", "", 401, "MBX_METRICS=open")
	c.reload("metrics: {"+hash+"}", key, "")
	wantResponse(t, c.url+"/metrics", token, 200, "agentmbx_up")
	wantResponse(t, c.url+"/metrics", "", 401, "MBX_METRICS_TOKEN_SHA256")

	c = serveConfigured(t, "metrics: {serve: open, "+hash+"}")
	c.reload("", key, "metrics.serve")
	wantResponse(t, c.url+"/metrics", "", 401, "")
	c.reload("metrics: {serve: open}", "", "")
	wantResponse(t, c.url+"/metrics", "", 200, "agentmbx_up")
}

func TestReloadTokens(t *testing.T) {
	t.Parallel()
	hash := func(token string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(token))) }
	settings := func(prefix string) string {
		return fmt.Sprintf("admin: {listen: '127.0.0.1:0', token_sha256: %s, readonly_token_sha256: %s}\nmetrics: {token_sha256: %s}",
			hash(prefix+"full"), hash(prefix+"read"), hash(prefix+"metrics"))
	}
	const old, next = "the-old-token-for-", "the-new-token-for-"
	const keys = "admin.readonly_token_sha256 admin.token_sha256 metrics.token_sha256"
	c := serveConfigured(t, settings(old))
	url := regexp.MustCompile(`(http://\S+) \(full`).FindStringSubmatch(c.stdout.String())[1]
	wantStatus := func(prefix string, status int) {
		t.Helper()
		wantResponse(t, url+"/v1/status", prefix+"full", status, "")
		wantResponse(t, url+"/v1/status", prefix+"read", status, "")
		wantResponse(t, c.url+"/metrics", prefix+"metrics", status, "")
	}
	c.write("agentmbx.yaml", settings(next))
	c.command(3, "config", "reload", "--url", url, "--token-file", c.write("token", old+"read"))
	wantStatus(old, 200) // keeps connections open across the reload
	c.command(0, "config", "reload", "--url", url, "--token-file", c.write("token", old+"full"))
	wantStatus(old, 401)
	wantStatus(next, 200)

	// Both listeners keep running until a restart, so removing their tokens must lock them
	// rather than open them.
	c.reload("metrics: {serve: 'off'}", keys, "admin.listen metrics.serve")
	wantStatus(next, 401)
	c.reload("", "", "admin.listen")
	wantResponse(t, c.url+"/metrics", "", 401, "MBX_METRICS=open")

	logs := c.command(0, "log", "--json") + c.Output.String()
	if !strings.Contains(logs, "tcp:127.0.0.1 cli:") || strings.Contains(logs, hash(next+"full")) {
		t.Errorf("got %s; want the remote caller and no hash", logs)
	}
}

func TestReloadAlertChannels(t *testing.T) {
	t.Parallel()
	var paths testkit.Buffer
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { fmt.Fprint(&paths, r.URL.Path) }))
	defer hook.Close()
	c := serveConfigured(t, "")
	svc := api.At(c.dir)
	test := admin.ChannelAction{Action: admin.Action{Actor: "test"}, Channel: "ops"}
	for i, applied := range []string{"alerts", ""} { // the second time, only url_file's content changes
		file := c.write("url", fmt.Sprintf("%s/%d", hook.URL, i))
		c.reload(fmt.Sprintf("alerts: {channels: {ops: {type: webhook, url_file: %q}}, rules: [{kinds: [crashed]}]}", file), applied, "")
		if _, err := svc.TestChannel(t.Context(), test); err != nil {
			t.Fatal(err)
		}
		_, _ = svc.StartJob(t.Context(), jobs.Request{Job: admin.JobAlerts, By: "test"}) // avoids waiting for the scheduler
		c.WaitForText("alert delivered", i+1)
	}
	c.reload("", "alerts", "")
	if _, err := svc.TestChannel(t.Context(), test); !errors.Is(err, errkind.ErrNotFound) || paths.String() != "/0/1" {
		t.Errorf("got %v after requests for %s; want no such channel after /0/1", err, &paths)
	}
}

func TestReloadUnderLoad(t *testing.T) {
	t.Parallel()
	c := serveConfigured(t, "")
	done := make(chan struct{})
	var report load.Report
	var err error
	go func() {
		defer close(done)
		report, err = load.Run(t.Context(), load.Config{URL: c.url, Senders: 4, Targets: 2, Size: 500, Batch: 2, Items: 600})
	}()
	for n, running := 0, true; running; n++ {
		c.write("agentmbx.yaml", fmt.Sprintf("limits: {max_pull: %d, polls: %[1]d, rate_keys: %[1]d, body_bytes_in_flight: %d}", 20+n%50, 64<<20+n))
		c.hangUp("configuration reloaded")
		select {
		case <-done:
			running = false
			t.Logf("%d reloads", n+1)
		default:
		}
	}
	if err != nil || report.Verdict != load.VerdictOK || report.Totals.Accepted != 600 || len(report.RefusedCalls) > 0 || report.Outages != (load.Outages{}) {
		t.Errorf("got %v, %+v; want no failed request", err, report)
	}
}

func TestHangupWhileWaitingForStore(t *testing.T) {
	t.Parallel()
	first := serveConfigured(t, "")
	second := start(t, first.dir)
	second.WaitForText("wait", 1)
	first.write("agentmbx.yaml", "limits: {max_batch: 7}")
	second.hangUp("reload deferred")
	first.Kill()
	second.awaitServing()
	wantResponse(t, second.url+"/v2/relay/info", "", 200, `"max_batch":7,`)
}

func TestHangupDoesNotStopOtherServers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	command := func(line string) *exec.Cmd {
		cmd := plainProgram(t, nil, strings.Fields(line)...)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "MBX_HOME="+filepath.Join(dir, "home"), "IBEX_ENV=test", "IBEX_RELAY_ENABLED=true", "IBEX_RELAY_LISTEN=127.0.0.1:0",
			"IBEX_RELAY_SOURCE=sqlite", "IBEX_RELAY_SINK=sqlite", "IBEX_RELAY_SQLITE_PATH=evidence.db")
		return cmd
	}
	if out, err := command("init").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for line, ready := range map[string]string{"daemon --no-lan": "ready", "evidence relay": "127.0.0.1"} {
		p := launch(t, command(line))
		p.WaitForText(ready, 1)
		p.hangUp("SIGHUP ignored")
		p.Stop()
	}
}
