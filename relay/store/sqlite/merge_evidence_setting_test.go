package sqlite

import (
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestRestoreFollowsNewestEvidenceSetting(t *testing.T) {
	t.Parallel()
	turn := func(on bool, at time.Time) story {
		return func(tx store.Tx) error {
			return tx.(store.PolicyTx).SetPolicy(store.Policy{Kind: store.PolicyEvidence, Value: fmt.Appendf(nil, `{"on":%v}`, on), ChangedAt: at})
		}
	}
	released := happened("a", store.EvidenceDelivered, early) // events, but no policy
	for _, c := range []struct {
		name          string
		before, after story
		lost, want    bool
	}{
		{name: "never on", before: all(), after: all()},
		{name: "on since the backup", before: all(), after: turn(true, late), want: true},
		{name: "off since the backup", before: turn(true, early), after: turn(false, late)},
		{name: "on in the backup of a lost store", before: turn(true, early), after: all(), lost: true, want: true},
		{name: "released backup of a lost store", before: released, after: all(), lost: true, want: true},
		{name: "released store", before: all(), after: released, want: true},
		{name: "released backup, off since", before: released, after: turn(false, late)},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			copied, current := replaced(t, all(hosts, c.before), c.after)
			if c.lost {
				current = ""
			}
			s, _ := renewed(t, copied, current, Renewal{EvidenceIfOn: true, Evidence: func(wire.PublicKey, Carried) (store.Evidence, error) {
				return event("restore", restored), nil
			}})
			var want []string
			if c.want {
				want = []string{"restore pending 0"}
			}
			wantEvents(t, s, 0, want...)
		})
	}
}
