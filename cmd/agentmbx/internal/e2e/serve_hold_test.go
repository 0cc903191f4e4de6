package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var heldStartLine = regexp.MustCompile(`cannot start.*address=(\S+)`)

// awaitHold waits until the relay logs that it cannot start yet, and returns the URL at
// which it serves health checks.
func (p *process) awaitHold() (base string) {
	p.t.Helper()
	testkit.WaitUntil(p.t, "it says that it cannot start", func() bool { return heldStartLine.MatchString(p.Output.String()) })
	return "http://" + heldStartLine.FindStringSubmatch(p.Output.String())[1]
}

// On a full volume, a running relay reports the problem and refuses new mail, but still
// serves pulls and acks. A starting relay gives the reason in /readyz. Both recover once
// space is freed.
func TestFullVolume(t *testing.T) {
	dir := testkit.SmallVolume(t, 16)
	stuffing := filepath.Join(dir, "stuffing")
	p := serve(t, dir)
	key := relayKey(t, p.url)
	from, to := newClient("from"), newClient("to")
	from.enrol(t, p.url)
	to.enrol(t, p.url)
	push := func(base string) (pushResult, error) {
		got, err := from.push(base, key, from.item(to))
		if err != nil {
			return pushResult{}, err
		}
		return got[0], nil
	}
	if got, err := push(p.url); err != nil || got.Status != "accepted" {
		t.Fatalf("push: got %+v, %v; want it accepted", got, err)
	}
	clitest.FillVolume(t, stuffing)
	var refusal struct{ Code string }
	testkit.WaitUntil(t, "new mail is refused", func() bool {
		code, err := from.call(p.url, "POST", "/v2/relay/items", map[string]any{"items": []pushItem{from.item(to)}}, &refusal)
		return err == nil && code == 503
	})
	if refusal.Code != "STORE_FULL" {
		t.Errorf("push: got %q; want STORE_FULL", refusal.Code)
	}
	status, problems := readiness(t, p.url)
	if status != 200 || !strings.Contains(strings.Join(problems, "; "), "disk is nearly full") {
		t.Errorf("health of the full relay: got %d, %q; want 200 and the reason", status, problems)
	}
	got, code, err := to.pull(p.url, 0, "")
	if err != nil || code != 200 || len(got.Items) == 0 {
		t.Errorf("pull: got %d, %v, %d items; want what is there", code, err, len(got.Items))
	}
	if err := to.ack(p.url, p.epoch, got.Items[0].Seq); err != nil {
		t.Errorf("ack: got %v", err)
	}

	// Stop cleanly, then start with too little space to open the store.
	if err := os.Remove(stuffing); err != nil {
		t.Fatal(err)
	}
	p.Signal(syscall.SIGTERM)
	p.Wait()
	if err := os.Remove(filepath.Join(dir, "reserve")); err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	clitest.FillVolume(t, stuffing)
	again := start(t, dir)
	base := again.awaitHold()
	status, problems = readiness(t, base)
	if status != 503 || !strings.Contains(strings.Join(problems, "; "), "disk is full") {
		t.Errorf("health of a relay without room to start: got %d, %q; want 503 and the reason", status, problems)
	}
	code, err = from.call(base, "POST", "/v2/relay/items", map[string]any{"items": []pushItem{from.item(to)}}, &refusal)
	if err != nil || code != 503 || refusal.Code != "STARTING" {
		t.Errorf("push: got %d, %q, %v; want 503 STARTING", code, refusal.Code, err)
	}
	if err := os.Remove(stuffing); err != nil {
		t.Fatal(err)
	}
	again.awaitServing()
	if again.url != base || again.epoch != p.epoch {
		t.Errorf("got %s, epoch %s; want the same address %s and epoch %s", again.url, again.epoch, base, p.epoch)
	}
	if got, err := push(base); err != nil || got.Status != "accepted" {
		t.Errorf("push: got %+v, %v; want it accepted", got, err)
	}
	if status, problems = readiness(t, base); status != 200 || len(problems) > 0 {
		t.Errorf("health: got %d, %q; want a healthy relay", status, problems)
	}
}

// On Railway, a relay with an invalid or wrong key stays up and reports that in /readyz. It
// creates nothing, leaves the store unlocked for the operator's commands, and can be
// stopped cleanly.
func TestBadKeyOnPlatform(t *testing.T) {
	dir := t.TempDir()
	p := serve(t, dir)
	p.Kill()
	key, err := os.ReadFile(filepath.Join(dir, "relay.key"))
	if err != nil {
		t.Fatal(err)
	}
	other, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	platform := []string{"RAILWAY_ENVIRONMENT_NAME=production", "RAILWAY_SERVICE_NAME=relay", "RAILWAY_VOLUME_NAME=data",
		"RAILWAY_VOLUME_MOUNT_PATH=" + dir, "MBX_LOG_FORMAT=text"}
	for secret, why := range map[string]string{"no key at all": "key is invalid", other.Seed(): "another relay key"} {
		held := start(t, dir, append(platform, "MBX_RELAY_KEY="+secret)...)
		base := regexp.MustCompile(`^http://\[::\]`).ReplaceAllString(held.awaitHold(), "http://127.0.0.1")
		if status, problems := readiness(t, base); status != 503 || len(problems) != 1 || !strings.Contains(problems[0], why) {
			t.Errorf("got %d, %q; want 503 and %q", status, problems, why)
		}
		if strings.Contains(held.Output.String(), secret) {
			t.Error("the log shows the key")
		}
		if code, out, errw := command(t, nil, "relay", "rotate-epoch", "--store-dir", dir); code != 0 {
			t.Errorf("a command beside it: got code %d, %q, %q; want 0", code, out, errw)
		}
		held.Stop()
	}
	if now, err := os.ReadFile(filepath.Join(dir, "relay.key")); err != nil || string(now) != string(key) {
		t.Errorf("relay.key: got %v; want it untouched", err)
	}
}

// On Railway, a failed MBX_RELAY_RESTORE_FROM without a store must not use up the platform's restart
// attempts. The process stays up, reports the reason in /readyz, and continues once the
// backup is fixed.
func TestBadRestoreOnPlatform(t *testing.T) {
	t.Parallel()
	p, dir, file, _ := serveWithBackup(t)
	p.Stop()
	key, err := os.ReadFile(filepath.Join(dir, "relay.key"))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(dir, "relay.db")); err != nil {
		t.Fatal(err)
	}
	elsewhere := t.TempDir()
	put := func(name, text string) string {
		t.Helper()
		path := filepath.Join(elsewhere, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	mistyped := filepath.Join(elsewhere, "mistyped.db")
	for _, tt := range []struct{ name, dir, file, why string }{
		{"corrupt", dir, put("corrupt.db", strings.Repeat("junk", 4000)), "failed verification"},
		{"encrypted", dir, put("sealed.db.age", "age-encryption.org/v1\n-> X25519 sealed to somebody\n"), "is encrypted"},
		{"without a key", t.TempDir(), file, "the relay key is missing"},
		{"mistyped", dir, mistyped, "does not exist"},
	} {
		held := start(t, tt.dir, onVolume(tt.dir, "0", "MBX_RELAY_RESTORE_FROM="+tt.file)...)
		base := regexp.MustCompile(`^http://\[::\]`).ReplaceAllString(held.awaitHold(), "http://127.0.0.1")
		if status, problems := readiness(t, base); status != 503 || len(problems) != 1 || !strings.Contains(problems[0], tt.why) || strings.Contains(problems[0], "/") {
			t.Errorf("%s: got %d, %q; want 503, %q and no path", tt.name, status, problems, tt.why)
		}
		if strings.Contains(held.Output.String(), "the relay key is generated on the volume") {
			t.Errorf("%s: got %s; want no word of a key that is not made", tt.name, held.Output)
		}
		if tt.file != mistyped {
			held.Stop()
			continue
		}
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		put("mistyped.db", string(b))
		held.awaitServing()
		if held.epoch == p.epoch {
			t.Error("got the epoch of before; want a restored store")
		}
	}
	if now, err := os.ReadFile(filepath.Join(dir, "relay.key")); err != nil || string(now) != string(key) {
		t.Errorf("relay.key: got %v; want it untouched", err)
	}
}
