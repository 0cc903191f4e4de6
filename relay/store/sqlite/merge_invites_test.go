package sqlite

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestMergeKeepsInvitesOnlyWithoutDoubt(t *testing.T) {
	t.Parallel()
	value := testkit.Must(json.Marshal(store.Invite{MaxUses: 9, ExpiresAt: restoreTime.Add(time.Hour)}))
	invite := func(tx store.Tx) error {
		return tx.SetPolicy(store.Policy{Kind: state.PolicyInvite, Subject: "ci", Value: value, ChangedAt: early})
	}
	copied, current := backupAndStore(t, inSequence(enrolThreeHosts, invite), putSenderList("alpha", late, "beta"))
	replaced, _ := mustRenew(t, copyOfFile(t, copied), current, RestoreOptions{})
	damaged := copyOfFile(t, current)
	zeroRoots(t, damaged, "sender_lists")
	always := func(MergeResult) bool { return true }
	for name, c := range map[string]struct {
		options RestoreOptions
		want    string
	}{
		"a lost store":                 {RestoreOptions{KeepsInvites: always}, "kept"},
		"a caller that does not ask":   {RestoreOptions{}, "closed"},
		"a salvage without a loss":     {RestoreOptions{KeepsInvites: always, Salvage: mustSalvage(t, current)}, "kept"},
		"a loss that is added last":    {RestoreOptions{KeepsInvites: always, Salvage: mustSalvage(t, damaged)}, "closed"},
		"a backup from before a rekey": {RestoreOptions{KeepsInvites: always, Key: wiretest.NewHost("new relay key").Key}, "closed"},
	} {
		c.options.Access = []revocation.Record{accessOf(t, replaced)}
		c.options.Epoch, c.options.At = "next", restoreTime
		done := testkit.Must(PrepareRestore(t.Context(), copyOfFile(t, copied), "", c.options))
		testkit.HasPrefix(t, name, done.Invites, c.want+" 1 open invite (ci)")
	}
}
