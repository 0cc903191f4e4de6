package tui

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestPreviewFollowsTheCursorWithoutDelayingIt(t *testing.T) {
	t.Parallel()
	f := newFullService()
	s := newDriver(t, f).showTab(atHosts).lacks("Accepts mail from")
	s.resize(140, 40)
	s.sees(f.enrolments[0].Fingerprint+")", "Accepts mail from")

	calls, load := f.callCount, s.pressLate("j")
	for range 3 {
		if s.pressLate("j") != nil {
			t.Fatal("got a second load; want at most one in flight")
		}
	}
	s.sees("▸ !ci-7", "╭─ ci-7 ", "loading …").lacks("Accepts mail from")
	testkit.Equal(t, "calls while the cursor moved", f.callCount, calls)
	s.runCmd(load) // it is for a row that the cursor has left
	s.sees(f.enrolments[5].Fingerprint+")", "Accepts mail from").lacks(f.enrolments[1].Fingerprint + ")")

	f.enrolments[5].RevokedAt = clock
	if s.advance(2 * time.Second); !slices.ContainsFunc(s.rowsOf("state "), func(row string) bool { return strings.Contains(row, "state revoked") }) {
		t.Errorf("got\n%s\nwant the preview refreshed with the list", s.view())
	}
}

// hostsOnlyInLists is a relay that cannot read a single host.
type hostsOnlyInLists struct{ *fakeService }

func (hostsOnlyInLists) Enrolment(context.Context, wire.PublicKey) (admin.Enrolment, error) {
	return admin.Enrolment{}, errors.New("a page is damaged")
}

func TestPreviewShowsItsOwnError(t *testing.T) {
	t.Parallel()
	s := newDriver(t, hostsOnlyInLists{newHealthyService()})
	s.resize(140, 40)
	s.showTab(atHosts).sees("Cannot load: a page is damaged", "healthy", "reviewer")
}

// A previewed list has no cursor, and the keys act on the list that has one.
func TestPreviewTakesNoKeys(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService())
	s.resize(140, 40)
	s.showTab(atQueues).sees("envelope", "4000 items").press("h", "x").assertCalls()
	testkit.Equal(t, "cursors", strings.Count(s.view(), "▸"), 1)
	s.press("j").sees("2000 items").lacks("envelope")
}

// countedHosts counts the reads of a single host.
type countedHosts struct {
	unfilteredLists
	reads *int
}

func (c countedHosts) Enrolment(ctx context.Context, key wire.PublicKey) (admin.Enrolment, error) {
	*c.reads++
	return c.fakeService.Enrolment(ctx, key)
}

func TestPreviewIsLoadedOnceForAllPagesOfARefresh(t *testing.T) {
	t.Parallel()
	relay := countedHosts{unfilteredLists{newFleetService(300)}, new(int)}
	s := newDriver(t, relay)
	s.resize(140, 40)
	s.press("3", "s").sees("Hosts (340)") // a sorted list reads every page on each refresh
	*relay.reads = 0
	s.advance(2 * time.Second)
	testkit.Equal(t, "loads of the preview", *relay.reads, 1)
}
