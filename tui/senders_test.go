package tui

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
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
				if _, err := r.authenticate(noisy); err == nil || !strings.Contains(r.lastLogEntry("block"), floodReason) {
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
	r.press("2", "b", "enter", "x", "enter", "y").inOrder("first", "blocked until").press("Q").sees("[Quotas]", "target")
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
	r.sees(noisy.Pub().Fingerprint() + "  blocked").lacks(friend.Pub().Fingerprint() + "  blocked").fits()
	r.advance(25 * time.Hour).sees("noisy").lacks("blocked")
}
