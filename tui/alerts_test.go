package tui

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// The order is unconfirmed alerts, failed alerts, held items, refused pushes. No row may be
// lost where one underlying list ends and the next begins.
func TestQuarantineListsEveryKindInOrder(t *testing.T) {
	t.Parallel()
	f := newFullService()
	for i := range 2*kit.PageSize - 2 {
		d := f.deliveries[2]
		d.ID = fmt.Sprint("older-", i)
		f.deliveries = append(f.deliveries, d)
	}
	s := newDriver(t, f).showTab(atQuarantine)
	if kinds := s.column(); len(kinds) != 2*kit.PageSize+7 || !slices.Equal(slices.Compact(kinds), []string{"alert", "held", "refused"}) {
		t.Errorf("got %d rows of %q; want %d alerts, held items and refused pushes", len(kinds), kinds, 2*kit.PageSize+7)
	}
	s.advance(3*time.Second).sees("refused", "207 of 207").press("g").sees("needs-review").lacks("failed: ")
	s.press("/").types("alert").press("enter").sees("of 100+").press("G", "G", "G").sees("of 201").lacks("refused  ")
	s.press("/", "ctrl+u").types("from:" + hostNamed(2, "").Fingerprint).press("enter").lacks("needs-review")
}

func TestResolveAlerts(t *testing.T) {
	t.Parallel()
	newDriver(t, newFullService()).showTab(atQuarantine).press("e", "j", "a").sees("Mark 1 alert as delivered?", alertIDs+"8999") // a send was attempted, so it may have arrived
	f := newFullService()
	f.deliveries[1].Parts = 0 // never attempted
	s := newDriver(t, f).showTab(atQuarantine).press("l").sees("you can mark delivered (a), resend (s),").assertCalls()
	s.press("a").sees(alertIDs + "8998  quarantine-growing to ops").press("y").sees("confirmed 1 alert").lacks("quarantine-grow…")
	s.press("s").sees("Send 1 alert again?", alertIDs+"8996").press("y").sees("queued again 1 alert")
	s.press("x").types("no such chat").press("enter").types("discard").press("enter").sees("discarded 1 alert").lacks("alert   ")
	s.assertCalls("delivered "+alertIDs+"8998 1 by cli:test: ", "resend "+alertIDs+"8996 1 by cli:test: ", "discard "+alertIDs+"8995 1 by cli:test: no such chat")

	s.press("e").sees("sending").press("x").sees("it is being sent")
	s.press("j", "a").sees("it will be sent automatically").press("s").sees("Send 1 alert again?", alertIDs+"8999").press("esc")
	s.press("j", "s").sees("it is delivered: no action is needed")
	if s.offers("resend") || s.press("k").offers("mark delivered") || !s.offers("resend") {
		t.Error("the offered keys do not match the alert's state")
	}
}

// If one marked alert has been resolved in the meantime, the others are still processed and
// the error is reported.
func TestResolveMarkedAlerts(t *testing.T) {
	t.Parallel()
	f := newFullService()
	s := newDriver(t, f).showTab(atQuarantine).press(" ", " ", " ", " ", "s").sees("Send 3 alerts again?", "Skipped: 1 marked row")
	f.mu.Lock()
	f.deliveries = append(f.deliveries[:2:2], f.deliveries[3:]...)
	f.mu.Unlock()
	s.press("y").sees("✗ not found: delivery " + alertIDs + "8998: queued again 2 alerts of").lacks("marked")
	s.assertCalls("resend "+alertIDs+"8996 1 by cli:test: ", "resend "+alertIDs+"8995 1 by cli:test: ")

	s = newDriver(t, newFullService(), func(o *Options) { o.Unsent = isDisconnected }).showTab(atQuarantine).press(" ", " ", "a")
	s.fake().fail(errDisconnected)
	s.press("y").sees("disconnected since").assertCalls()
}

// An open dialog keeps its alert when new alerts are inserted above it.
func TestAlertsMoveUnderDialog(t *testing.T) {
	t.Parallel()
	f := newFullService()
	s := newDriver(t, f).showTab(atQuarantine).press("s")
	f.mu.Lock()
	d := f.deliveries[2]
	d.ID = "another"
	f.deliveries = append([]admin.Delivery{d}, f.deliveries...)
	f.mu.Unlock()
	s.advance(3 * time.Second).sees(alertIDs + "8998  quarantine").press("y").assertCalls("resend " + alertIDs + "8998 1 by cli:test: ")
}

// All of a long alert can be scrolled into view, and escape sequences in it are harmless.
func TestAlertDetailShowsFullText(t *testing.T) {
	t.Parallel()
	f := newFullService()
	d := &f.deliveries[2]
	d.Text = "first\x1b[2J\n" + strings.Repeat("全 wide ", 12_000) + "\nthe last line"
	d.Error = strings.Repeat("because ", 62) + "end"
	s := newDriver(t, f).showTab(atQuarantine).press("enter").sees("because", " end", "1 of 3", "(1 hour ago)", "#build-box")
	s.press("pgdown").sees(`first\x1b[2J`, "全 wide 全 wide").press("G").sees("the last line", "全 wide")
	assertFits(t, "window", s.view(), 80, 24)

	f.mu.Lock()
	f.deliveries = nil
	f.mu.Unlock()
	s.advance(3*time.Second).press("g").sees("REMOVED").press("s", "y").assertCalls()
	if s.offers("resend") {
		t.Error("resend is offered for a removed alert")
	}

	f = newFullService()
	s = newDriver(t, f).showTab(atQuarantine)
	f.fail(errors.New("the disk does not answer"))
	s.press("enter", "G").sees("the disk does not answer", "loading the rest")
}

// A test alert is interrupted, so its delivery is unconfirmed. It must be resent exactly
// once, and only after the operator asks.
func TestJourneyUnconfirmedAlert(t *testing.T) {
	t.Parallel()
	var current atomic.Int64
	hook := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		if current.Add(1) == 1 {
			panic(http.ErrAbortHandler)
		}
	}))
	t.Cleanup(hook.Close)
	var dispatcher *alert.Dispatcher
	r := newRealRelay(t, func(o *service.Options) {
		set, err := alert.ParseSettings(fmt.Appendf(nil, `{"channels":{"ops":{"type":"webhook","url":%q}}}`, hook.URL), alert.ChannelOptions{})
		testkit.NoError(t, err)
		dispatcher = alert.New(alert.Options{Store: o.Store.(store.Store), Settings: set, Now: o.Now})
		servicetest.ProcessOf(o).Has.Dispatcher = dispatcher
	})
	pass := func() {
		t.Helper()
		if _, err := dispatcher.Pass(t.Context()); err != nil {
			t.Fatal(err)
		}
		r.advance(time.Second)
	}

	r.showTab(atQuarantine).press("e").sees("no alerts yet", "once a channel is configured", ":conditions and the log").press("t").types("opps").press("enter", "y").sees("no such channel")
	r.press("t").types("ops").press("enter", "y").sees("test queued for ops", "pending")
	pass()
	r.sees("needs-review").showTab(atOverview).sees("2 ALARMS", "an alert channel does not work: ops", "4 Quarantine (1)")
	r.press(":").types("conditions").press("enter").sees("alerts-unresolved", "alert-channel-failing").press("d").sees("next step")
	r.press("esc", "enter").sees("needs-review", "s resends it").press("esc", "esc")
	r.showTab(atQuarantine).press("esc").sees("alert", "needs-review").press("enter").sees("0 of 1", "requested by cli:test")
	pass()
	if n := current.Load(); n != 1 {
		t.Fatalf("got %d requests; want 1 until the operator resends", n)
	}
	r.press("s", "y").sees("queued again 1 alert", "pending").advance(time.Minute) // wait out the channel's backoff
	pass()
	r.sees("delivered", "1 of 1").press("esc").sees("nothing needs attention")
	pass()
	if n := current.Load(); n != 2 {
		t.Errorf("got %d requests; want it sent again once", n)
	}
	if log := r.lastLogEntry("resolve-delivery"); !strings.Contains(log, "cli:test") || !strings.Contains(log, "resend") {
		t.Errorf("got %s; want the actor and the action", log)
	}
}
