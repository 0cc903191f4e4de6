package tui

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The operator finds the longest-waiting queue, holds the item that blocks it and later
// releases it. The recipient receives the item once.
func TestJourneyStuckQueue(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	sender, stuck, busy := r.enrol("sender"), r.enrol("stuck-host"), r.enrol("busy-host")
	poison := r.sendMessage(sender, stuck)
	r.advance(time.Hour)
	next := r.sendMessage(sender, stuck)
	for range 5 {
		r.sendMessage(sender, busy)
	}
	r.showTab(atQueues).sees("▸  busy-host", "stuck-host").press("s", "s").sees("by oldest item", "1h00m")
	r.press("g", "enter").sees("stuck-host", "2 items", "▸", poison)
	r.press("h").sees("Hold 1 item?", poison).types("stops the host").press("enter", "y").sees("held 1 of 1 item", "1 held").lacks(poison)
	if log := r.lastLogEntry("hold"); !strings.Contains(log, "cli:test") || !strings.Contains(log, "stops the host") || !strings.Contains(log, poison) {
		t.Errorf("got %s; want the actor, the item and the reason", log)
	}

	ids, last := r.pull(stuck, 0)
	if len(ids) != 1 || ids[0] != next {
		t.Fatalf("got %v; want only the item that is not held", ids)
	}
	r.ack(stuck, last)

	r.showTab(atQuarantine).sees("held", "stops the host").press("enter").sees(poison, "by cli:test", "stops the host")
	r.press("l", "y").sees("released 1 of 1 item", "REMOVED").press("esc").sees("nothing needs attention")
	ids, last2 := r.pull(stuck, last)
	if len(ids) != 1 || ids[0] != poison {
		t.Fatalf("got %v; want the released item at the tail", ids)
	}
	r.ack(stuck, last2)
	if ids, _ := r.pull(stuck, 0); len(ids) != 0 {
		t.Errorf("got %v again; want nothing twice", ids)
	}
	r.showTab(atQueues).press("esc").lacks("stuck-host")
}

// A discarded item is never delivered, and its sender is notified.
func TestJourneyDiscard(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	sender, target := r.enrol("sender"), r.enrol("target")
	id := r.sendMessage(sender, target)
	r.showTab(atQueues).press("enter", " ", "h").types("spam").press("enter", "y").sees("held 1 of 1 item")
	r.showTab(atQuarantine).press("x").types("spam").press("enter").types("discard").press("enter").sees("discarded 1 of 1 item; notice: queued")
	if ids, _ := r.pull(target, 0); len(ids) != 0 {
		t.Errorf("got %v; want nothing", ids)
	}
	if ids, _ := r.pull(sender, 0); len(ids) != 1 || !strings.Contains(ids[0], id) {
		t.Errorf("got %v; want the notice of %s", ids, id)
	}
}

func TestJourneyRevoke(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	r.enrol("keeper")
	h := r.enrol("stolen-laptop")
	r.showTab(atHosts).sees("keeper").press("/").types("STOLEN").press("enter").lacks("keeper")
	r.press("enter").sees("does not expire", "Accepts mail from any host", h.Pub().String())
	r.press("x").types("it was stolen").press("enter").types("stolen-laptop").press("enter").sees("stolen-laptop", "revoked")
	if _, err := r.authenticate(h); err == nil {
		t.Error("a revoked host was authenticated")
	}
	if log := r.lastLogEntry("revoke"); !strings.Contains(log, "it was stolen") {
		t.Errorf("got %s; want the reason", log)
	}
}

// The operator blocks a host temporarily, then lifts the block from the deny list.
func TestJourneyBlock(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	h := r.enrol("noisy")
	r.showTab(atHosts).press("b", "enter").types("floods us").press("enter", "y").sees("blocked", "until 2026-03-05T15:06:07Z")
	if _, err := r.authenticate(h); err == nil {
		t.Error("a blocked host was authenticated")
	}
	r.press("d").sees("floods us", h.Pub().Fingerprint(), "1d00h").press("u", "y").sees("no active denials")
	if _, err := r.authenticate(h); err != nil {
		t.Errorf("got %v; want the host authenticated again", err)
	}
	r.press("esc").reads("noisy unknown")
}

// The operator takes, verifies and drills a backup, and reads the results.
func TestJourneyBackupAndDrill(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	sender, target := r.enrol("sender"), r.enrol("target")
	r.sendMessage(sender, target)
	r.resize(140, 45)
	r.showTab(atBackups).sees("no backup", "no drill yet").press("b").sees("Back up now?").press("y").sees("✓ backup: run", "verified", "relay-")
	r.press("v", "y").sees("a good backup", "ok    sha256").press("esc")
	r.press("d", "y").sees("✓ drill passed", "ok    backup: sha256", "ok    restore", "ok    serve", "lines 1-").press("G").sees("ok    untouched").lacks("FAIL")
	r.press("esc").inOrder("verified", "local", "passed", "Drills (1)", "passed").press("l").sees("ok    integrity").press("esc")
	r.press("t").sees("agentmbx relay restore "+filepath.Join(r.dir, "backups")[:40], "--store-dir").press("esc")

	// Corrupt the file. The failed verification must also appear on the other screens.
	files, err := filepath.Glob(filepath.Join(r.dir, "backups", "relay-*.db"))
	if err != nil || len(files) != 1 {
		t.Fatalf("got %q, %v; want one backup", files, err)
	}
	b, err := os.ReadFile(files[0])
	testkit.NoError(t, err)
	b[len(b)/2] ^= 1
	testkit.NoError(t, os.WriteFile(files[0], b, 0o600))
	r.resize(80, 24)
	r.press("v", "y").sees("NOT a good backup").press("esc").sees("INVALID", "…150607Z-000001", "failed a check at 2026-03-04")
	r.press("t").sees("INVALID", "Do not restore this file").lacks("agentmbx relay restore")
	r.showTab(atOverview).sees("2 ALARMS", "! the backup "+filepath.Base(files[0]), "agentmbx relay backup", "none yet")
	r.showTab(atLog).sees("run-job", "cli:test", "job=verify · relay-2026").press("enter").sees(`"job": "verify"`, `"file": "`)
}

// Names with escape sequences are displayed safely in every list, detail screen and dialog.
//
//test:slow
func TestHostileNames(t *testing.T) {
	t.Parallel()
	f := newFullService(hostile...)
	for _, size := range [][2]int{{80, 24}, {400, 100}} {
		for at := atQueues; at <= atBackups; at++ {
			for _, keys := range [][]string{nil, {"enter"}, {"enter", "enter"}, {"enter", "h"}, {"x"}, {"b"}, {"d"}, {"l"}, {"e"}, {"a"}, {"G", "enter"}, {"enter", "o"}} {
				if size[0] > 80 && len(keys) > 1 {
					continue
				}
				s := newDriver(t, f)
				s.resize(size[0], size[1])
				s.showTab(at)
				for n := range len(hostile) { // open each hostile name in turn
					s.press(keys...)
					assertFitsPlain(t, fmt.Sprintf("screen %d after %q at %v", at, keys, size), s.view(), size[0], size[1])
					if keys == nil || n > 2 && at > atHosts {
						break
					}
					s.press("esc", "esc", "j")
				}
			}
		}
	}
}

// Detail screens and dialogs never exceed the size that they are given.
func TestOpenViewsAtAnySize(t *testing.T) {
	t.Parallel()
	f := withFailedDrill()
	for at := atQueues; at <= atBackups; at++ {
		for _, keys := range [][]string{nil, {"enter"}, {"enter", "enter"}, {"enter", "h"}, {"enter", "o"}, {"x"}, {"b"}, {"d"}, {"l"}, {"e"}, {"a"}, {"/"}, {"G", "enter"}} {
			s := newDriver(t, f).showTab(at).press(keys...)
			for _, size := range [][2]int{{0, 0}, {1, 1}, {1, 30}, {30, 1}, {2, 2}, {7, 3}, {19, 5}, {79, 23}, {81, 2}, {200, 60}, {400, 100}} {
				w, h := size[0], size[1]
				assertFitsPlain(t, fmt.Sprintf("screen %d after %q at %v", at, keys, size), clipView(s.drawScreen(w, h), w, h), w, max(1, h))
				if lines := strings.Split(s.drawScreen(w, h), "\n"); len(lines) > max(1, h) {
					t.Errorf("screen %d after %q at %v: got %d lines", at, keys, size, len(lines))
				}
			}
		}
	}
}

func TestNewBackupIsSelected(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	r.press("5", "b", "y").advance(time.Hour).press("/").types("000001").press("enter", "b", "y")
	r.inOrder("▸", "000002", "000001").press("j").advance(0).inOrder("000002", "▸", "000001")
}
