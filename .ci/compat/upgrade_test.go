package compat

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

// The tests in this file keep a set-up's settings as they are, and change only the binary.

// adminToken writes a token to file, and returns its hash for the relay's settings.
func (s *sandbox) adminToken(file string) string {
	return textAt(s.json("relay admin token", file), "sha256")
}

// TestOperatorScripts requires that a command that succeeds in the release still does, whether the
// shell names the store, the relay's admin API or both.
func TestOperatorScripts(t *testing.T) {
	t.Parallel()
	requireKept(t, 60, func(b build) set {
		s, found := newSandbox(t, b), set{}
		record := func(shell string, env []string, lines ...string) {
			for _, line := range lines {
				if s.with(env...).command(line).Run() == nil {
					found[shell+": "+line] = true
				}
			}
			check(t, os.RemoveAll(filepath.Join(s.dir, "new.db")))
			check(t, os.RemoveAll(filepath.Join(s.dir, "new.db.json")))
		}
		script := []string{
			"relay backup", "relay backup new.db", "relay verify copy.db", "relay drill copy.db", "relay drill",
			"relay backups", "relay backups prune", "relay status", "relay log", "relay rotate-epoch",
			"relay config check", "relay config show", "relay admin queues",
		}
		relay := s.with("MBX_ADMIN_LISTEN=127.0.0.1:0",
			"MBX_ADMIN_TOKEN_SHA256="+s.adminToken("full.token"),
			"MBX_ADMIN_READONLY_TOKEN_SHA256="+s.adminToken("read.token")).startRelay()
		s.run("relay backup copy.db")
		url := "MBX_ADMIN_URL=" + relay.adminURL()
		record("only a store", nil, script...)
		record("only a URL", []string{url, "MBX_ADMIN_TOKEN_FILE=full.token", "MBX_RELAY_DIR="}, script...)
		record("a store and a URL with a full token", []string{url, "MBX_ADMIN_TOKEN_FILE=full.token"}, script...)
		record("a store and a URL with a read-only token", []string{url, "MBX_ADMIN_TOKEN_FILE=read.token"}, script...)
		record("a store and a URL without a token", []string{url}, script...)
		record("a flag and a URL", []string{url}, "relay backup --store-dir relay", "relay backup new.db --store-dir relay", "relay config show --store-dir relay")

		// Another test may get the stopped relay's port, so these commands use a server that they
		// must not need.
		relay.stop()
		unused := httptest.NewServer(http.NotFoundHandler())
		defer unused.Close()
		stopped := []string{"MBX_ADMIN_URL=" + unused.URL, "MBX_ADMIN_TOKEN_FILE=full.token"}
		record("a store and a URL of a stopped relay", stopped, "relay backup new.db", "relay restore copy.db", "relay config check")
		record("a flag and a URL of a stopped relay", stopped, "relay restore copy.db --store-dir relay")
		return found
	})
}

// TestAdminURLSelectsTheRemoteRelay requires that MBX_ADMIN_URL wins over the store.
func TestAdminURLSelectsTheRemoteRelay(t *testing.T) {
	t.Parallel()
	s := newSandbox(t, current)
	remote := s.with("MBX_RELAY_DIR=remote", "MBX_ADMIN_LISTEN=127.0.0.1:0", "MBX_ADMIN_TOKEN_SHA256="+s.adminToken("full.token")).startRelay()
	s.startRelay()
	shell := s.with("MBX_ADMIN_URL="+remote.adminURL(), "MBX_ADMIN_TOKEN_FILE=full.token")
	want := at(remote.get("/v2/relay/info"), "relay_pubkey")
	for _, b := range []build{release, current} {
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

func accessHistories() []accessHistory {
	const invite = "relay admin invites create"
	approve := "relay admin enrolments approve --yes " + newClientKey("member").Pubkey
	reject := "relay admin enrolments reject --yes --reason test " + newClientKey("unwanted").Pubkey
	return []accessHistory{
		{name: "open", command: "relay backup", enrolledAHost: true},
		{name: "open-with-invite", command: invite, enrolledAHost: true},
		{name: "open-with-only-invite", command: invite},
		{name: "open-with-approval", command: approve},
		{name: "open-with-rejection", command: reject, enrolledAHost: true},
		{name: "private", first: "approval", last: "approval", command: approve, enrolledAHost: true},
		{name: "setting-removed", first: "approval", command: approve, enrolledAHost: true},
		{name: "opened", first: "approval", last: "host-key", command: approve, enrolledAHost: true},
	}
}

// play writes the history to a store in the folder with its name. It returns the result of admits for that build.
func (h accessHistory) play(s *sandbox) (admitted bool, statusCode int) {
	first := s.with("MBX_RELAY_DIR="+h.name, "MBX_RELAY_AUTHORITY="+h.first)
	relay := first.startRelay()
	first.run(h.command)
	if h.enrolledAHost {
		if got := relay.enrol(newClientKey("member"), ""); got != "200" {
			s.t.Fatalf("enrolment at the release: got %s; want 200", got)
		}
	}
	relay.stop()
	last := first.with("MBX_RELAY_AUTHORITY=" + h.last)
	last.startRelay().stop()

	// The release is asked on a copy, because a stranger's request changes the store.
	check(s.t, tool(s.dir, "cp", "-Rp", h.name, "copy-of-"+h.name))
	return last.with("MBX_RELAY_DIR=copy-of-" + h.name).admits("stranger")
}

// TestWhoMayEnrol requires that an upgrade either admits the same hosts and is no less healthy,
// or fails status until the operator sets the authority. Version 0.7.0 did not store the authority.
func TestWhoMayEnrol(t *testing.T) {
	t.Parallel()
	for _, h := range accessHistories() {
		t.Run("release/"+h.name, func(t *testing.T) {
			t.Parallel()
			s := newSandbox(t, release)
			admitted, code := h.play(s)
			h.checkUpgrade(s, admitted, code)
		})
		t.Run("0.7.0/"+h.name, func(t *testing.T) {
			t.Parallel()
			f := unpackAsWritten(t, current, fixture070Access)
			f.turnSchedulesOff()
			code, err := strconv.Atoi(textAt(f.expected, h.name+".status"))
			check(t, err)
			h.checkUpgrade(f.sandbox, at(f.expected, h.name+".admits").(bool), code)
		})
	}
}

func (h accessHistory) checkUpgrade(old *sandbox, want bool, releaseCode int) {
	t, s := old.t, old.using(current).with("MBX_RELAY_DIR="+h.name, "MBX_RELAY_AUTHORITY="+h.last)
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
