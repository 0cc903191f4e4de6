package tui

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestFloodEndsInUnderTenKeys(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name            string
		senderQuota     int64 // 300 raises an alarm
		toPlan, confirm []string
		held            int64
	}{
		{"hold", 2000, []string{"enter", "o", "B"}, []string{"enter", "y"}, 320},
		{"discard", 2000, []string{"enter", "o", "X"}, []string{"enter", "y", "e", "s", "enter"}, 0},
		{"from the alarm", 300, []string{"enter", "B"}, []string{"enter", "y"}, 320},
	} {
		for _, size := range [][2]int{{80, 24}, {160, 45}} {
			t.Run(fmt.Sprint(tc.name, size), func(t *testing.T) {
				t.Parallel()
				r := newRealRelayWith(t, func(o *relay.Options) { o.Limits.MaxSenderItems = tc.senderQuota })
				friend, noisy, target := r.enrol("friend"), r.enrol("noisy"), r.enrol("target")
				wanted := r.sendMessage(friend, target)
				r.sendMany(noisy, target, 300)
				r.sendMany(noisy, friend, 20)
				r.resize(size[0], size[1])

				r.advance(0).press(tc.toPlan...).sees("320 items", "in 2 queues from noisy", "on relay /data").fits()
				r.press(tc.confirm...).inOrder("noisy: blocked", "320 items")
				if n := len(tc.toPlan) + len(tc.confirm); n >= 10 {
					t.Errorf("got %d keys; want under 10", n)
				}
				forTarget, _ := r.pull(target, 0)
				forFriend, _ := r.pull(friend, 0)
				if got := append(forTarget, forFriend...); !slices.Equal(got, []string{wanted}) || r.app.status.Totals.Held != tc.held {
					t.Errorf("got %d deliverable and %d held items; want 1 and %d", len(got), r.app.status.Totals.Held, tc.held)
				}
				if _, err := r.authenticate(noisy); err == nil || !strings.Contains(r.lastLogEntry("block"), "flood") {
					t.Errorf("got %v; want the sender blocked for a flood", err)
				}
			})
		}
	}
}

func TestSendersAreHeldOrBlockedSeparately(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	target := r.enrol("target")
	r.sendMany(r.enrol("first"), target, 3)
	r.sendMany(r.enrol("second"), target, 2)
	newDriver(t, admin.ReadOnly(r.local)).press("2", "enter", "o").lacks("block").press("X").sees("changes are not allowed")

	plan := r.press("2", "enter", "o", "A").pressLate("h")
	r.press("enter", "y").sees("no plan yet").runCmd(plan)
	r.sees("Hold 3 items", "Hold 2 items").press("y").sees("5 held").press("3").lacks("blocked")
	r.press("2", "enter", "o", "b", "enter", "x", "enter", "y").sees("blocked first").press("Q").sees("[Quotas]", "target")
}

func TestFloodDialogClosesWithoutAPlan(t *testing.T) {
	t.Parallel()
	newDriver(t, newFullService()).press("2", "enter", "o", "B").sees("✗").lacks("Continue?").assertCalls()
}

func TestBlockedSenderIsLabelled(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	target, noisy, friend := r.enrol("target"), r.enrol("noisy"), r.enrol("friend")
	r.sendMany(noisy, target, 3)
	r.sendMessage(friend, target)
	r.press("2", "enter", "o").lacks("blocked").press("B").sees("includes receipts").press("enter", "y", "j")
	r.inOrder("!noisy", "blocked", "▸  friend").fits()
	r.advance(25 * time.Hour).sees("noisy").lacks("blocked")
}

// A held flood is one row for each sender. Its keys apply to all of that sender's held items.
func TestHeldMailIsListedBySender(t *testing.T) {
	t.Parallel()
	r := newRealRelayWith(t, func(o *relay.Options) { o.Limits.MaxSenderItems = 300 })
	target, noisy, other := r.enrol("target"), r.enrol("noisy"), r.enrol("other")
	r.sendMany(noisy, target, 300)
	r.sendMany(noisy, other, 5)
	r.sendMany(other, target, 2)
	single := r.sendMessage(target, other)
	r.advance(0).sees("1 ALARM").press("enter", "A", "h", "enter", "y").press("2", "/").types("other").press("enter", "enter", "h", "x", "enter", "y")
	r.press("1").sees("no alarms", "308 held")
	if got := r.press("4").column(); len(got) != 3 {
		t.Fatalf("got %d rows; want one for each sender:\n%s", len(got), r.view())
	}
	r.command("quarantine to:other").sees(single).lacks("COUNT").press("esc")
	r.command("quarantine from:other").press("x").sees("Discard 2 items").types("spam").press("enter").types("discard").press("enter").sees("other: discarded 2 items")
	r.press("esc").sees("305").press("A", "l").sees("Release 305 items", "and 1 single item").press("y").sees("nothing needs attention")
	if got, _ := r.pull(other, 0); !slices.Contains(got, single) {
		t.Errorf("got %v; want the released items", got)
	}
}

// An action on a group reaches only the mail that the operator has marked and seen counted.
func TestGroupActionsReachNothingElse(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	a, b, noisy, other := r.enrol("aaa"), r.enrol("bbb"), r.enrol("noisy"), r.enrol("other")
	hold := func(from, to *wiretest.Host, n int) {
		r.sendMany(from, to, n)
		action := admin.HostAction{Action: admin.Action{Actor: "ann", Reason: "why"}, Key: from.Pub()}
		testkit.Must(workflow.ChangeSenderMail(t.Context(), r.local, workflow.SenderMailPlan{HostAction: action, Op: relay.MailHold}, nil))
	}
	hold(other, a, 7)
	hold(other, b, 1)
	hold(noisy, a, 3)
	r.command("quarantine from:noisy").press("l")
	hold(noisy, a, 1)
	r.press("y").sees("nothing was changed, because more mail from noisy was held")
	r.press(" ", "/", "ctrl+u").types("to:bbb").press("enter", " ", "x").types("spam").press("enter").types("discard").press("enter")
	if held := r.sees("discarded 4 items").app.status.Totals.Held; held != 7 {
		t.Errorf("got %d held items; want the 7 that were not marked", held)
	}
}
