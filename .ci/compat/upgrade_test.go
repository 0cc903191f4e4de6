package compat

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
)

// The tests in this file keep a set-up's settings as they are, and change only the binary.

// adminToken writes a token to file, and returns its hash for the relay's settings.
func (s *sandbox) adminToken(file string) string {
	return textAt(s.json("relay admin token", file), "sha256")
}

// TestOperatorScripts requires that a command that succeeded in a release still does, when the
// shell names both the store and the relay's admin API.
func TestOperatorScripts(t *testing.T) {
	t.Parallel()
	requireKept(t, 15, func(b build) set {
		s, found := newSandbox(t, b), set{}
		record := func(shell string, env []string, lines ...string) {
			for _, line := range lines {
				if s.with(env...).command(line).Run() == nil {
					found[fmt.Sprintf("%s succeeds with %s", line, shell)] = true
				}
			}
			check(t, os.RemoveAll(filepath.Join(s.dir, "copy.db")))
			check(t, os.RemoveAll(filepath.Join(s.dir, "copy.db.json")))
		}
		script := []string{
			"relay backup", "relay backup copy.db", "relay verify copy.db", "relay drill copy.db", "relay drill",
			"relay backups", "relay backups prune", "relay status", "relay log", "relay rotate-epoch",
			"relay config check", "relay config show", "relay admin queues", "relay backup --store-dir relay",
		}
		relay := s.with("MBX_ADMIN_LISTEN=127.0.0.1:0",
			"MBX_ADMIN_TOKEN_SHA256="+s.adminToken("full.token"),
			"MBX_ADMIN_READONLY_TOKEN_SHA256="+s.adminToken("read.token")).startRelay()
		url := "MBX_ADMIN_URL=" + relay.adminURL()
		record("MBX_ADMIN_URL and a full token", []string{url, "MBX_ADMIN_TOKEN_FILE=full.token"}, script...)
		record("MBX_ADMIN_URL and a read-only token", []string{url, "MBX_ADMIN_TOKEN_FILE=read.token"}, script...)
		record("MBX_ADMIN_URL and no token", []string{url}, script...)

		// Another test may get the stopped relay's port, so these commands use a server that they
		// must not need.
		relay.stop()
		unused := httptest.NewServer(http.NotFoundHandler())
		defer unused.Close()
		record("MBX_ADMIN_URL and a stopped relay", []string{"MBX_ADMIN_URL=" + unused.URL, "MBX_ADMIN_TOKEN_FILE=full.token"},
			"relay backup copy.db", "relay restore copy.db", "relay config check")
		return found
	})
}

// TestAdminURLSelectsTheRemoteRelay covers what 0.8.0 added to those shells: with a token that
// allows the command, MBX_ADMIN_URL wins over the store.
func TestAdminURLSelectsTheRemoteRelay(t *testing.T) {
	t.Parallel()
	s := newSandbox(t, current)
	remote := s.with("MBX_RELAY_DIR=remote", "MBX_ADMIN_LISTEN=127.0.0.1:0", "MBX_ADMIN_TOKEN_SHA256="+s.adminToken("full.token")).startRelay()
	s.startRelay()
	shell := s.with("MBX_ADMIN_URL="+remote.adminURL(), "MBX_ADMIN_TOKEN_FILE=full.token")
	want := at(remote.get("/v2/relay/info"), "relay_pubkey")
	for _, b := range append(selected(releases[v080:]), current) {
		shell.binary = b.binary
		for line, path := range map[string]string{"relay status": "relay.relay_pubkey", "relay backup": "relay_pubkey"} {
			if got := at(shell.json(line), path); got != want {
				t.Errorf("%s of %s: got the key %v; want the remote relay's, %v", line, b.name, got, want)
			}
		}
	}
}

// An accessHistory is what happened to a relay under a release.
type accessHistory struct {
	name          string
	first, last   string // MBX_RELAY_AUTHORITY at first, and from the last restart on
	command       string
	enrolledAHost bool
}

// TestWhoMayEnrol requires that an upgrade either admits the same hosts and is no less healthy,
// or fails status until the operator sets the authority.
func TestWhoMayEnrol(t *testing.T) {
	const invite = "relay admin invites create"
	approve := "relay admin enrolments approve --yes " + newClientKey("member").Pubkey
	reject := "relay admin enrolments reject --yes --reason test " + newClientKey("unwanted").Pubkey
	eachRelease(t, releases[v070:], func(t *testing.T, release build) {
		for _, h := range []accessHistory{
			{name: "open", command: "relay backup", enrolledAHost: true},
			{name: "open with an unused invite", command: invite, enrolledAHost: true},
			{name: "open with only an unused invite", command: invite},
			{name: "open with an approval", command: approve},
			{name: "open with a rejection", command: reject, enrolledAHost: true},
			{name: "private", first: "approval", last: "approval", command: approve, enrolledAHost: true},
			{name: "setting removed", first: "approval", command: approve, enrolledAHost: true},
			{name: "opened", first: "approval", last: "host-key", command: approve, enrolledAHost: true},
		} {
			t.Run(h.name, func(t *testing.T) { checkWhoMayEnrol(t, release, h) })
		}
	})
}

func checkWhoMayEnrol(t *testing.T, release build, h accessHistory) {
	s := newSandbox(t, release).with("MBX_RELAY_AUTHORITY=" + h.first)
	relay := s.startRelay()
	s.run(h.command)
	if h.enrolledAHost {
		if got := relay.enrol(newClientKey("member"), ""); got != "200" {
			t.Fatalf("enrolment at the release: got %s; want 200", got)
		}
	}
	relay.stop()
	s = s.with("MBX_RELAY_AUTHORITY=" + h.last)
	s.startRelay().stop()

	// The release is asked on a copy, because a stranger's request changes the store.
	check(t, tool(s.dir, "cp", "-Rp", "relay", "copy"))
	want, releaseCode := s.with("MBX_RELAY_DIR=copy").admits("stranger")

	s.binary = current.binary
	got, code := s.admits("stranger")
	if got == want {
		if code != 0 && code != releaseCode {
			t.Errorf("status exits %d, although the same hosts may enrol", code)
		}
		return
	}
	_, codeAfterRestart := s.admits("second-stranger")
	if code != 5 || codeAfterRestart != 5 {
		t.Errorf("admits a stranger: got %t; the release says %t; status exits %d and then %d; want 5", got, want, code, codeAfterRestart)
	}
	authority := "approval"
	if want {
		authority = "host-key"
	}
	if got, code := s.with("MBX_RELAY_AUTHORITY=" + authority).admits("third-stranger"); got != want || code != 0 {
		t.Errorf("admits a stranger with %s: got %t, and status exits %d; want %t and 0", authority, got, code, want)
	}
}

// admits starts the relay, and returns whether an unknown host may enrol and how status exits.
func (s *sandbox) admits(name string) (admitted bool, statusCode int) {
	relay := s.startRelay()
	defer relay.stop()
	statusCode, _ = s.try("relay status")
	return relay.enrol(newClientKey(name), "") == "200", statusCode
}
