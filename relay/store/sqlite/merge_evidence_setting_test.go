package sqlite

import (
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestRestoreFollowsNewestEvidenceSetting(t *testing.T) {
	t.Parallel()
	turn := func(on bool, at time.Time) storeChange {
		return func(tx store.Tx) error {
			return tx.SetPolicy(store.Policy{Kind: state.PolicyEvidence, Value: fmt.Appendf(nil, `{"on":%v}`, on), ChangedAt: at})
		}
	}
	released := putEvent("a", store.EvidenceDelivered, early) // events, but no policy
	for _, c := range []struct {
		name          string
		before, after storeChange
		lost, want    bool
	}{
		{name: "never on", before: inSequence(), after: inSequence()},
		{name: "on since the backup", before: inSequence(), after: turn(true, late), want: true},
		{name: "off since the backup", before: turn(true, early), after: turn(false, late)},
		{name: "on in the backup of a lost store", before: turn(true, early), after: inSequence(), lost: true, want: true},
		{name: "released backup of a lost store", before: released, after: inSequence(), lost: true, want: true},
		{name: "released store", before: inSequence(), after: released, want: true},
		{name: "released backup, off since", before: released, after: turn(false, late)},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			copied, current := backupAndStore(t, inSequence(enrolThreeHosts, c.before), c.after)
			if c.lost {
				current = ""
			}
			s, _ := mustRenew(t, copied, current, RestoreOptions{EvidenceIfOn: true, Evidence: func(wire.PublicKey, MergeResult) (store.Evidence, error) {
				return event("restore", restoreTime), nil
			}})
			var want []string
			if c.want {
				want = []string{"restore pending 0"}
			}
			wantEvents(t, s, 0, want...)
		})
	}
}
