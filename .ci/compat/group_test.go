package compat

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// newGroup unpacks the 0.9.0 fixture, a deployment without a bucket.
func newGroup(t *testing.T, b build) *deployment {
	d := &deployment{fixture: unpack(t, b, fixture090)}
	d.turnSchedulesOff()
	d.startProxy()
	return d
}

func syncHosts(hosts ...host) {
	for _, h := range hosts {
		h.run("daemon --once --no-lan")
	}
}

// awaitPeers calls sync until h has exactly these peers, in alphabetical order.
func awaitPeers(h host, sync func(), want string) {
	h.t.Helper()
	eventually(h.t, func() error {
		sync()
		var names []string
		for _, peer := range listAt(h.json("peers"), "peers") {
			names = append(names, textAt(peer, "name"))
		}
		if slices.Sort(names); strings.Join(names, " ") != want {
			return fmt.Errorf("the peers of %s: got %q; want %s", h.name, names, want)
		}
		return nil
	})
}

// TestStoredGroup upgrades a part of the group, so that each version reads the other's lists.
func TestStoredGroup(t *testing.T) {
	t.Parallel()
	for _, old := range []string{"home", "ann"} {
		t.Run(old+" is not upgraded", func(t *testing.T) {
			t.Parallel()
			d := newGroup(t, current)
			home, ann, bob, offline := d.host("home"), d.host("ann"), d.host("bob"), d.host("offline")
			for _, h := range []host{home, ann, bob, offline} {
				d.expectObserved("peers."+h.name, at(h.json("peers"), "peers"))
				if h.name == old {
					h.binary = release.binary
				}
			}
			d.start()
			d.run("relay admin quotas unset offline --reason test --yes")
			awaitPeers(offline, func() { syncHosts(offline) }, "ann bob home")

			stolen, phone := d.host("stolen"), d.host("phone")
			stolen.run("send bob-agent@bob --subject intrusion --body task")
			stolen.try("daemon --once --no-lan")
			phone.run("join --name phone --timeout 1m", textAt(home.json("pair --group"), "link"))
			sync := func() { syncHosts(home, ann, bob, phone) }
			awaitPeers(phone, sync, "ann bob home offline")
			awaitPeers(bob, sync, "ann home phone") // a new list undoes neither kind of removal
			awaitMail(bob)
			exchange(t, phone, ann, sync)

			home.run("peers remove offline")
			awaitPeers(ann, sync, "bob home phone")
		})
	}
}

func TestStoredLeasesAndAnswers(t *testing.T) {
	t.Parallel()
	d := newGroup(t, current)
	ann := d.host("ann").with("MBX_AGENT=ann-agent")
	d.expectObserved("inbox", at(ann.json("inbox --all"), "messages"))
	d.expectObserved("repeated_reply", ann.json("reply --ack --body again", textAt(d.expected, "inbox.0.id")))
	wantNext := func(subject, claims string) {
		t.Helper()
		if got := ann.json("next"); textAt(got, "subject") != subject || textAt(got, "claims") != claims {
			t.Errorf("next: got %v; want %q with %s claims", got, subject, claims)
		}
	}
	wantNext("abandoned", "2")
	wantNext("open", "1")
	ann.run("read --lease 0s", textAt(d.expected, "inbox.1.id"))
	wantNext("leased", "2")
}

func TestStoredRemovalWithholdsMail(t *testing.T) {
	t.Parallel()
	got := listAt(newGroup(t, current).host("ann").json("inbox worker --claim"), "messages")
	if len(got) != 1 || textAt(got[0], "subject") != "from gone" {
		t.Errorf("a worker got %v; want only the mail of the host that left", got)
	}
}

// The cause of one alert has ended before the upgrade, and that of the other ends after it.
//
//test:realclock
func TestStoredAlertsAreResolved(t *testing.T) {
	t.Parallel()
	d, m := newGroup(t, current), newMonitor(t)
	d.env = append(d.env, m.env...)
	d.start()
	d.run("relay backup")
	m.await("resolved backup-folder")
	if calls := m.list(); slices.Contains(calls, "resolved queue-full") {
		t.Errorf("got %q while the queue is full", calls)
	}
	d.run("relay admin quotas unset offline --reason test --yes")
	m.await("resolved queue-full")
}

// TestWorkerCommandOutput is like TestCommandOutput, for the commands that 0.9.0 added.
func TestWorkerCommandOutput(t *testing.T) {
	t.Parallel()
	requireKept(t, 80, func(b build) set {
		d, found := newGroup(t, b), set{}
		d.start()
		for _, line := range []string{
			"status --home ann",
			"thread --home ann " + textAt(d.expected, "inbox.0.id"),
			"next --home ann --mailbox ann-agent",
			"inbox ann-agent --claim --home ann",
			"next --home ann --mailbox ann-agent",
			"reply --home ann --ack --body done " + textAt(d.expected, "inbox.1.id"),
			"pair --group --home home",
			"pair --replace stolen --home home",
			"resend --to ann --home home",
			"peers remove home --home ann",
			"leave --yes --home bob",
		} {
			d.recordOutput(found, line)
		}
		return found
	})
}
