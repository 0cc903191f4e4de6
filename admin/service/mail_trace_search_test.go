package service_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// search returns the target and state of each match, which must not depend on the page size.
func (r *traceRig) search(f admin.MessageFilter) string {
	r.T.Helper()
	var results []string
	for _, limit := range []int{1, 2, admin.MaxPage} {
		var rows []string
		f.Limit = limit
		for more := true; more; more = f.After != "" {
			page, err := r.Messages(r.T.Context(), f)
			testkit.NoError(r.T, err)
			if page.Looked > admin.MaxExamined {
				r.T.Errorf("one page examined %d rows", page.Looked)
			}
			for _, it := range page.Items {
				rows = append(rows, it.Target.Name+" "+it.State)
			}
			f.After = page.Next
		}
		results = append(results, strings.Join(rows, ", "))
	}
	return strings.Join(slices.Compact(results), " OR ")
}

func (r *traceRig) forgetHost(h *wiretest.Host) {
	list, err := r.Relay.ForgetHosts(r.T.Context(), []wire.PublicKey{h.Pub()}, time.Time{}, relay.Action{Actor: "ann"})
	if err != nil || !list[0].Done {
		r.T.Fatalf("forget: got %+v, %v", list, err)
	}
}

func TestMessagesInEveryState(t *testing.T) {
	t.Parallel()
	r := newTraceRig(t)
	send := func(from, to *wiretest.Host) time.Time {
		r.draft = from.Draft(to, "hello", "the body")
		clear(r.sealed)
		r.send(from, to)
		return r.Now()
	}
	send(r.alpha, r.beta)
	r.sweepAfter(15)
	acked := send(r.alpha, r.beta)
	r.ackAll(r.beta)
	r.confirm(r.beta, r.alpha, r.draft.ID)
	held := send(r.alpha, r.beta)
	_, err := r.Hold(t.Context(), r.first())
	testkit.NoError(r.T, err)
	r.acceptOnly(r.gamma, r.beta)
	for range 2 {
		r.Clock.Advance(-time.Second) // in the millisecond of the held message
		send(r.alpha, r.gamma)
	}
	r.send(r.alpha, r.gamma)
	retried := r.Now()
	alpha := r.rotate(r.alpha)
	send(alpha, r.rotate(r.beta))
	r.ackAll(alpha)
	r.forgetHost(alpha)

	const all = "beta queued, gamma rejected, gamma rejected, beta held, beta acked, beta expired"
	for f, want := range map[admin.MessageFilter]string{
		{}:                                  all,
		{Sender: "ALPHA"}:                   all,
		{Sender: r.alpha.Pub().String()}:    all,
		{Sender: alpha.Pub().Fingerprint()}: all,
		{Sender: "beta"}:                    "",
		{Target: "gamma"}:                   "gamma rejected, gamma rejected",
		{Target: "beta"}:                    "beta queued, beta held, beta acked, beta expired",
		{Since: acked, Until: held}:         "beta acked",
		{Since: retried}:                    "beta queued, gamma rejected",
	} {
		if got := r.search(f); got != want {
			t.Errorf("%+v: got %q; want %q", f, got, want)
		}
	}
}

func TestMessagesBehindABacklog(t *testing.T) {
	t.Parallel()
	r := newTraceRig(t)
	sendNew := func(to *wiretest.Host) {
		r.draft = r.alpha.Draft(to, "hello", "the body")
		clear(r.sealed)
		r.send(r.alpha, to)
	}
	sendNew(r.gamma)
	r.acceptOnly(r.gamma, r.beta)
	sendNew(r.gamma)
	sendNew(r.beta)
	sendNew(r.gamma)
	r.backlog(admin.MaxExamined + 1) // the first page ends with this millisecond
	sendNew(r.gamma)
	const want = "gamma rejected, gamma rejected, beta queued, gamma rejected, gamma queued"
	testkit.Equal(t, "messages", r.search(admin.MessageFilter{Sender: "alpha"}), want)
	first := testkit.Must(r.Messages(t.Context(), admin.MessageFilter{Paging: firstPage, Sender: "alpha"}))
	testkit.Equal(t, "messages on the first page", len(first.Items), 2)
}

func TestMessagesRejectedOverV1(t *testing.T) {
	t.Parallel()
	r := newTraceRig(t)
	r.revoke(r.beta)
	r.sendV1()
	for target, want := range map[string]int{"beta": 1, r.beta.Pub().Fingerprint(): 1, "gamma": 0} {
		if got := r.search(admin.MessageFilter{Target: target}); strings.Count(got, "rejected") != want {
			t.Errorf("%s: got %q; want %d rejected", target, got, want)
		}
	}
}
