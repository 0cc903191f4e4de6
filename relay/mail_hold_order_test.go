package relay_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
)

// Items keep their queue order, even if they are listed in reverse. Outcomes are in the
// order of the request.
func TestAdminActionsKeepTheOrderOfMail(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta, gamma := r.enrol("alpha"), r.enrol("beta"), r.enrol("gamma")
	var want []string
	var refs []relay.ItemRef
	for i := range 5 {
		it, other := mail(alpha, beta), mail(alpha, gamma)
		r.push(alpha, it, other)
		seq := int64(i + 1)
		r.mustApply(r.relay.Hold, ref(gamma, seq, other))
		r.mustApply(r.relay.Hold, ref(beta, seq, it))
		want = append(want, it.ID)
		refs = append(refs, ref(gamma, seq, other), ref(beta, seq, it))
	}
	slices.Reverse(refs)
	for i, o := range r.mustApply(r.relay.Release, refs...) {
		if o.ItemRef != refs[i] || o.NewSeq != refs[i].Seq+5 {
			t.Errorf("outcome %d: got %+v; want %+v with its seq raised by 5", i, o, refs[i])
		}
	}
	var got []string
	for _, it := range r.pull(beta, relay.PullQuery{}).Items {
		got = append(got, it.ID)
	}
	same(t, "pulled", strings.Join(got, " "), strings.Join(want, " "))

	// Discards also follow the queue order.
	for i := range refs {
		refs[i].Seq += 5
	}
	r.mustApply(r.relay.Hold, refs...)
	r.mustApply(r.relay.Discard, refs...)
	got, want = nil, nil
	sorted := slices.SortedFunc(slices.Values(refs), relay.ItemRef.Compare)
	for _, g := range r.lastLogEntry("discard").Groups {
		for _, it := range g.Items {
			got = append(got, fmt.Sprint(g.Target, it.Seq))
		}
	}
	for _, ref := range sorted {
		want = append(want, fmt.Sprint(ref.Target, ref.Seq))
	}
	same(t, "in the log", strings.Join(got, " "), strings.Join(want, " "))
}
