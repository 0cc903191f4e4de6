package e2e

//test:file raceprogram

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// received returns everything that the webhook has received so far, without waiting.
func (h *webhook) received() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.bodies.String()
}

// A crash and a start with the wrong key each raise an alert once the relay serves again. A
// clean stop raises none. The webhook's URL must stay secret.
func TestAlertsOfStarts(t *testing.T) {
	t.Parallel()
	h := &webhook{status: http.StatusOK}
	srv := httptest.NewServer(h)
	t.Cleanup(srv.Close)
	const secret = "/a-path-that-is-a-secret"
	dir := filepath.Join(t.TempDir(), "store")
	alerts := fmt.Sprintf(`MBX_ALERTS={"channels":{"ops":{"type":"webhook","url":%q}}}`, srv.URL+secret)

	p := serve(t, dir, alerts)
	if runtime.GOOS == "linux" {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", p.Cmd.Process.Pid))
		if err != nil || bytes.Contains(b, []byte(secret)) {
			t.Errorf("got %v, and the settings of alerts in /proc/PID/environ", err)
		}
	}
	p.Stop()
	restarted := time.Now()
	p = serve(t, dir, alerts)
	awaitSweep(t, dir, restarted) // an interrupted sweep raises its own alert
	p.Kill()

	other, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	wrong := start(t, dir, alerts, "MBX_RELAY_KEY="+other.Seed())
	if code := wrong.Wait(); code != 3 || !strings.Contains(wrong.Output.String(), "another relay key") {
		t.Fatalf("another key: got code %d, %s; want it refused", code, wrong.Output)
	}
	p = serve(t, dir, alerts)
	key := relayKey(t, p.url).Fingerprint()
	testkit.WaitUntil(t, "both alerts", func() bool { return strings.Count(h.received(), "\n") >= 2 })
	p.Stop()
	machine, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	relay := fmt.Sprintf(`"relay":"agentmbx on %s (%s)"`, machine, key)
	if got := h.received(); strings.Count(got, relay) != 2 {
		t.Errorf("got %s; want %s in each", got, relay)
	}
	for _, want := range []string{`"kind":"crashed"`, "did not stop cleanly", `"kind":"key-mismatch"`, other.Public().Fingerprint()} {
		if got := h.received(); strings.Count(got, want) < 1 || strings.Count(got, "\n") != 2 {
			t.Errorf("got %s; want two alerts, and %s in one", got, want)
		}
	}
	if output := p.stdout.String() + p.Output.String() + wrong.Output.String(); strings.Contains(output, secret) {
		t.Error("the log tells where alerts go")
	}
	for name, b := range readTree(t, dir) {
		if bytes.Contains(b, []byte(secret)) {
			t.Errorf("%s tells where alerts go", name)
		}
	}
	if got := daemon.RelayName("https://relay.example.org", other.Public()); got != "https://relay.example.org" {
		t.Errorf("got %q; want the URL of a relay that has one", got)
	}
}
