package compat

import (
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// TestInterop exchanges mail and receipts between released and current processes.
func TestInterop(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name        string
		alpha, beta build
		relay       *build // nil for the LAN
	}{
		{"old hosts, new relay", release, release, &current},
		{"new hosts, old relay", current, current, &release},
		{"mixed hosts, new relay", release, current, &current},
		{"mixed hosts, old relay", current, release, &release},
		{"LAN, new host joins", release, current, nil},
		{"LAN, old host joins", current, release, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			alpha, beta := newHost(t, tt.alpha, "alpha"), newHost(t, tt.beta, "beta")
			daemons := pairOnLAN(alpha, beta)
			sync := func() {}
			if tt.relay != nil {
				relay := newSandbox(t, *tt.relay).startRelay()
				for i, h := range []host{alpha, beta} {
					daemons[i].stop()
					h.run("relay set", relay.url())
				}
				sync = func() {
					alpha.run("daemon --once --no-lan")
					beta.run("daemon --once --no-lan")
				}
				sync()
			}
			exchange(t, alpha, beta, sync)
			exchange(t, beta, alpha, sync)
			for _, h := range []host{alpha, beta} {
				if got := listAt(h.json("inbox --all owner"), "messages"); len(got) > 0 {
					t.Errorf("alerts at %s: got %v; want none", h.name, got)
				}
			}
		})
	}
}

// A released sender accepts the outcome of a task that a current worker is running after an early reply.
func TestStopAfterAnEarlyReply(t *testing.T) {
	t.Parallel()
	old, studio := newHost(t, release, "old"), newHost(t, current, "studio")
	pairOnLAN(old, studio)
	const script = `"$0" reply "$MBX_TASK_ID" --body "On it."; exec /bin/sleep 1000`
	worker := testkit.Start(t, studio.worker("--mailbox builder -- /bin/sh -c", script, current.binary))
	worker.WaitForText("ready", 1)
	task := textAt(old.json("send builder@studio --subject s --body b --wait-reply --timeout 1m"), "reply_to")
	if got := old.json("cancel --stop --yes --timeout 1m", task); !matches(got, map[string]any{"tasks.0.outcome": "stopped", "tasks.0.problem": nil}) {
		t.Errorf("got %v; want the outcome stopped", got)
	}
	worker.WaitForText("task stopped", 1)
	worker.Stop()
	if thread := listAt(studio.json("thread", task), "messages"); len(thread) != 2 {
		t.Errorf("got the thread %v; want the task and one reply", thread)
	}
}

// TestGroupThroughAnOldRelay forms a group beside a released host, which must get nothing but the
// ordinary mail of a peer that leaves.
func TestGroupThroughAnOldRelay(t *testing.T) {
	t.Parallel()
	relay := newSandbox(t, release).startRelay()
	home, ann, bob, old := newHost(t, current, "home"), newHost(t, current, "ann"), newHost(t, current, "bob"), newHost(t, release, "old")
	sync := func() {
		for _, h := range []host{home, ann, bob, old} {
			h.run("daemon --once --no-lan")
		}
	}
	old.run("relay set", relay.url())
	plain := textAt(old.json("pair --relay"), "link")
	home.run("join", plain)
	link := textAt(home.json("pair --group --uses 2"), "link")
	ann.run("join", link)
	bob.run("join", link)
	sync()
	exchange(t, ann, bob, sync)
	home.run("join", plain)
	home.run("peers remove bob")
	sync()
	if got := listAt(ann.json("peers"), "peers"); len(got) != 1 {
		t.Errorf("ann's peers after bob's removal: got %v; want only home", got)
	}
	home.run("leave --yes")
	sync()
	inbox := old.json("inbox --all owner")
	if len(listAt(inbox, "messages")) != 1 || textAt(inbox, "messages.0.subject") != "home has left" {
		t.Errorf("the old host's inbox: got %v; want only the notice", inbox)
	}
	if got := listAt(old.json("relay quarantine"), "items"); len(got) > 0 {
		t.Errorf("the old host's quarantine: got %v; want none", got)
	}
}

// A host has one mailbox whose name no other host uses.
type host struct {
	*sandbox
	name, mailbox string
}

func newHost(t *testing.T, b build, name string) host {
	h := host{newSandbox(t, b), name, name + "-agent"}
	h.run("init --name", name)
	h.run("mailbox add", h.mailbox)
	return h
}

// pairOnLAN pairs two hosts, and returns their running daemons.
func pairOnLAN(inviting, joining host) []server {
	daemons := []server{inviting.startDaemon(), joining.startDaemon()}
	joining.run("join", daemons[0].addr, textAt(inviting.json("pair"), "token"), "--addr", daemons[1].addr)
	return daemons
}

// exchange sends one message to a full address and one to a bare name, and follows both
// until the sender knows they are acked. sync moves mail when no daemon is running.
func exchange(t *testing.T, from, to host, sync func()) {
	const subject, body = "Grüße ✓ 🚀", "first line\n\"second\" <line>"
	address := to.mailbox + "@" + to.name
	before := len(listAt(to.json("inbox --all", to.mailbox), "messages"))
	var ids []string
	for _, recipient := range []string{address, to.mailbox} {
		ids = append(ids, textAt(from.json("send", recipient, "--subject", subject, "--body", body), "id"))
	}
	awaitReceipts := func(state string, did any) {
		want := map[string]any{"confirmations.0.recipient": address, "confirmations.0.state": state, "confirmations.0.did": did, "routes.0.state": "confirmed"}
		eventually(t, func() error {
			sync()
			for _, id := range ids {
				if got := from.json("sent", id); !matches(got, want) {
					return fmt.Errorf("sent at %s: got %v; want %v", from.name, got, want)
				}
			}
			return nil
		})
	}
	awaitReceipts("delivered", nil)
	for _, id := range ids {
		want := map[string]any{"from": "owner@" + from.name, "subject": subject, "body": body}
		if got := to.json("read", id); !matches(got, want) {
			t.Errorf("read at %s: got %v; want %v", to.name, got, want)
		}
		to.run("ack --did merged", id)
	}
	awaitReceipts("acked", "merged")
	if got := listAt(to.json("inbox --all", to.mailbox), "messages"); len(got) != before+len(ids) {
		t.Errorf("inbox at %s: got %v; want %d earlier messages and %v", to.name, got, before, ids)
	}
}
