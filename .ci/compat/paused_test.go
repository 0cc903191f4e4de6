package compat

import "testing"

// The release ignores a report of a theft, and keeps withholding what a pause has withheld.
func TestPauseBesideTheRelease(t *testing.T) {
	t.Parallel()
	d := newGroup(t, current)
	home, ann, bob := d.host("home"), d.host("ann"), d.host("bob")
	home.binary = release.binary
	d.start()
	bob.run("send paused@ann --kind task --subject intrusion --body task")
	syncHosts(bob, ann)
	d.run("relay admin hosts revoke bob --stolen --reason test --yes")
	syncHosts(home, ann)
	wantOffered := func(h host, want int) {
		t.Helper()
		if got := listAt(h.json("inbox paused"), "messages"); len(got) != want {
			t.Errorf("%s offers %v; want %d messages", h.binary, got, want)
		}
	}
	rolledBack := host{ann.using(release), ann.name, ann.mailbox}
	wantOffered(ann, 0)
	syncHosts(rolledBack)
	wantOffered(rolledBack, 0)
	ann.run("peers resume bob")
	syncHosts(ann)
	wantOffered(ann, 1)
	wantOffered(rolledBack, 1)
}
