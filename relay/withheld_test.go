package relay_test

import (
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Earlier releases kept holds and discards only in the relay log.
func TestEarlierHoldsBecomePolicies(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	sender, target := r.enrol("alpha").Pub(), r.enrol("beta").Pub()
	logAction := func(op, items string) {
		entry := fmt.Appendf(nil, `{"v":1,"groups":[{"target":%q,"sender":%q,"kind":"envelope","items":[%s]}]}`, target, sender, items)
		ok(t, "log "+op, r.store.Update(t.Context(), func(tx store.Tx) error { return tx.AppendLog(r.clock.Now(), op, entry) }))
	}
	logAction("hold", `{"id":"held"},{"id":"discarded"},{"id":"released"}`)
	logAction("discard", `{"id":"discarded"}`)
	logAction("release", `{"id":"released"}`)
	ok(t, "record", r.relay.RecordEarlierHolds(t.Context()))

	value := func(sender, target wire.PublicKey, more string) string {
		return fmt.Sprintf(`[{"sender":%q,"target":%q%s}]`, sender, target, more)
	}
	got := map[string]string{}
	for _, p := range must(r.store.Access(t.Context())).Policies {
		got[p.Subject] = p.Value
	}
	same(t, "held", got["item held"], value(sender, target, ""))
	same(t, "discarded", got["item discarded"], value(sender, target, `,"discarded":true`))
	same(t, "released", got["item released"], "")
}
