package compat

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// newTeam unpacks the 0.10.0 fixture, and selects its open relay, which a group of hosts uses.
func newTeam(t *testing.T) *deployment {
	d := &deployment{fixture: unpack(t, current, fixture0100)}
	d.turnSchedulesOff()
	d.startProxy()
	return d
}

// wantSubjects requires that a command lists exactly these messages, given in alphabetical order.
func (h host) wantSubjects(line string, want ...string) {
	h.t.Helper()
	var got []string
	for _, m := range listAt(h.json(line), "messages") {
		got = append(got, textAt(m, "subject"))
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		h.t.Errorf("%s at %s: got %q; want %q", line, h.name, got, want)
	}
}

// The relay has already restored the value "latest". A restore shows as a new rollback folder.
func TestStoredRestoreIsNotRepeated(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, value       string
		forget, wantAgain bool
	}{
		{name: "as written", value: "latest"},
		{name: "only restore-from.json", value: "latest", forget: true},
		{name: "another value", value: "latest@2", wantAgain: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			d := newTeam(t)
			if tt.forget {
				d.edit("relay/relay.db", "DELETE FROM state WHERE name = 'restored_paths'")
			}
			d.env = append(d.env, "MBX_RELAY_RESTORE_FROM="+tt.value, "MBX_RELAY_RESTORE_FORCE=1")
			d.expectObserved("relay", d.start().get("/v2/relay/info"))
			d.expectObserved("items", at(d.json("relay admin items list"), "items"))
			if _, err := os.Stat(filepath.Join(d.dir, "relay/rollback")); (err == nil) != tt.wantAgain {
				t.Errorf("the rollback folder: got the error %v; want a restore: %t", err, tt.wantAgain)
			}
		})
	}
}

func TestStoredDedupRows(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*deployment){
		"store":  func(*deployment) {},
		"backup": func(d *deployment) { d.run("relay restore", "relay/backups/"+textAt(d.expected, "last_backup")) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newTeam(t)
			prepare(d)
			relay := d.start()
			for _, push := range []string{"delivered", "queued"} {
				if got := d.push(relay, push); got != "duplicate" {
					t.Errorf("the %s item again: got %s; want duplicate", push, got)
				}
			}
			awaitMail(d.host("bob"), "delivered", "queued")
		})
	}
}

func TestStoredUnscheduledBackups(t *testing.T) {
	t.Parallel()
	d := newTeam(t)
	wantBackups := func(section string) {
		t.Helper()
		var got []any
		for _, b := range d.json("relay backups").([]any) {
			got = append(got, map[string]any{"file": filepath.Base(textAt(b, "receipt.file")), "unscheduled": at(b, "receipt.unscheduled") == true})
		}
		d.expectObserved(section, got)
	}
	wantBackups("backups")
	if why := textAt(d.json("relay backups prune"), "decisions.1.why"); !strings.Contains(why, " 9 ") {
		t.Errorf("a backup was kept as %q; want the last start's backup.keep of 9", why)
	}
	d.with("MBX_BACKUP_KEEP=1").run("relay backups prune")
	wantBackups("backups_kept")
}

func TestStoredFailedStartIsResolved(t *testing.T) {
	t.Parallel()
	d, m := newTeam(t), newMonitor(t)
	d.env = append(d.env, m.env...)
	d.start()
	m.await("resolved failing exited")
}

func TestStoredDepartures(t *testing.T) {
	t.Parallel()
	d := newTeam(t)
	d.expectObserved("hosts", at(d.json("relay admin hosts list"), "items"))
	home, ann, bob, gone := d.host("home"), d.host("ann"), d.host("bob"), d.host("gone")
	for _, h := range []host{home, ann, bob, gone} {
		d.expectObserved("peers."+h.name, at(h.json("peers"), "peers"))
	}
	d.start()
	gone.try("daemon --once --no-lan")
	d.expectObserved("hosts", at(d.json("relay admin hosts list"), "items")) // it has not enrolled again

	ann.wantSubjects("inbox worker --withheld", "from stolen")
	ann.wantSubjects("inbox worker", "from gone")

	// The list that expels stolen waits at the relay.
	bob.wantSubjects("inbox worker", "from stolen")
	awaitPeers(bob, func() { syncHosts(bob) }, "ann home")
	bob.wantSubjects("inbox worker --withheld", "from stolen")

	// ann has stored the serial number by which the introducer now expels gone.
	home.run("peers remove gone")
	eventually(t, func() error { // an old store gets a new epoch, which takes more rounds
		if syncHosts(home, ann); len(listAt(ann.json("inbox worker"), "messages")) > 0 {
			return errors.New("ann still offers the mail from gone")
		}
		return nil
	})
	ann.wantSubjects("inbox worker --withheld", "from gone", "from stolen")
}

func TestStoredFailuresAndNotes(t *testing.T) {
	t.Parallel()
	d := newTeam(t)
	home, ann := d.host("home"), d.host("ann")
	d.expectObserved("answers", at(home.json("inbox --all home-agent"), "messages"))
	for task, wantRepeated := range map[string]bool{"failed": true, "noted": false} { // a progress note is not the answer
		if got := ann.json("reply --ack --body again", textAt(d.expected, "tasks."+task)); (at(got, "repeated") == true) != wantRepeated {
			t.Errorf("another reply to the %s task: got %v; want repeated: %t", task, got, wantRepeated)
		}
	}
	// An MCP client that was killed still has the answer to the third task reserved.
	for _, want := range []any{"Re: failed", "Re: noted", nil} {
		if _, got := home.try("next --mailbox home-agent"); at(got, "subject") != want {
			t.Errorf("next: got %v; want the subject %v", got, want)
		}
	}
}
