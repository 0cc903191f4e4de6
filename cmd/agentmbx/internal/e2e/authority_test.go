package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func wantStrangerRefused(t *testing.T, base string) {
	t.Helper()
	if code := newClient("stranger").enrolInvited(t, base, ""); code != http.StatusForbidden {
		t.Fatalf("enrol a stranger: got %d; want 403", code)
	}
}

func TestPostgresReplicasShareTheAuthority(t *testing.T) {
	t.Parallel()
	d, unsetDir, privateDir, away := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir(), t.TempDir(), t.TempDir()
	unset := d.serve(unsetDir)
	private := d.serve(privateDir, "MBX_RELAY_AUTHORITY=approval")
	wantStrangerRefused(t, unset.url)

	// This command has no MBX_RELAY_AUTHORITY, but must not conclude that the relay is open.
	testkit.WaitUntil(t, "the status shows that approval is required", func() bool {
		status := d.run(away, "relay", "status").out
		if strings.Contains(status, "any host") {
			t.Fatalf("got\n%swant no claim that the relay is open", status)
		}
		return strings.Contains(status, "1 waiting")
	})
	d.run(away, "relay", "config", "show").want(t, 0, "unless the store remembers another")

	conn, err := pgx.Connect(t.Context(), d.url)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	testkit.WaitUntil(t, "both replicas have reported their settings", func() bool {
		var n int
		err := conn.QueryRow(t.Context(), "SELECT count(*) FROM agentmbx_relay.entries WHERE kind = 'replica-health'").Scan(&n)
		return err == nil && n == 2
	})
	open := d.serve(t.TempDir(), "MBX_RELAY_AUTHORITY=host-key")
	open.WaitForText("takes effect once no running replica", 1)
	wantStrangerRefused(t, open.url)
	testkit.WaitUntil(t, "the status names the open replica", func() bool {
		got := d.run(privateDir, "relay", "status")
		return got.code == 5 && strings.Contains(got.out, "it has host-key, but the relay keeps approval")
	})

	private.Stop()
	open.WaitForText("the authority has changed", 1)
	newClient("visitor").enrol(t, unset.url)
	d.run(away, "relay", "admin", "log", "--op", "authority").want(t, 0, "from approval to host-key")
}

func TestLostVolumeKeepsTheAuthority(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts("MBX_RELAY_AUTHORITY=host-key")
	r.backup()
	r.Stop()
	r.serve("MBX_RELAY_AUTHORITY=approval")
	r.awaitRecord()

	r.loseVolume()
	r.serve("MBX_RELAY_AUTHORITY=")
	wantStrangerRefused(t, r.url)
	r.push()
	r.run("admin", "enrolments", "pending", "--state", "unreviewed").want(t, 0, r.alpha.Pub().Fingerprint())
}

func TestOldSettingsFileDoesNotOpenTheRelay(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	serve(t, dir, "MBX_RELAY_AUTHORITY=approval").Kill()
	file, old := filepath.Join(dir, "agentmbx.yaml"), time.Now().Add(-time.Hour)
	if err := os.WriteFile(file, []byte("authority: host-key\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(file, old, old); err != nil {
		t.Fatal(err)
	}
	p := serve(t, dir)
	p.WaitForText("the settings file is older than the switch to approval", 1)
	wantStrangerRefused(t, p.url)
}

func TestHostedRelayWithLostSettings(t *testing.T) {
	t.Parallel()
	const issuer, denyURL = "MBX_RELAY_ISSUER=http://127.0.0.1:", "MBX_RELAY_DENY_URL=http://127.0.0.1:"
	dir, port := t.TempDir(), quietPort(t)
	settings := []string{"MBX_RELAY_PUBLIC_URL=https://relay.example", issuer + port, denyURL + port + "/deny"}
	serve(t, dir, append(settings, "MBX_RELAY_AUTHORITY=jwks")...).Kill()
	for _, left := range [][]string{nil, settings[:2], {settings[0], settings[1] + "/other", settings[2]}} {
		runProgram(t, left, "relay", "serve", "--store-dir", dir, "--port", "0").want(t, 2, "cannot enforce jwks (issuer http://127.0.0.1:")
	}
	p := serve(t, dir, settings...)
	p.WaitForText("enforcing the authority that the store remembers", 1)
	wantStrangerRefused(t, p.url)
}
