package sqlite

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
)

// setPolicy sets a policy, or removes it if value is "". The clock never advances.
func setPolicy(subject, value string) storeChange {
	return func(tx store.Tx) error {
		p := store.Policy{Kind: "quota", Subject: subject, ChangedAt: early.Add(time.Hour)}
		if value != "" {
			p.Value = []byte(value)
		}
		return tx.SetPolicy(p)
	}
}

func TestNewestPolicyChangeSurvivesARestore(t *testing.T) {
	t.Parallel()
	backups, records := backupsAndRecords(t,
		inSequence(enrolThreeHosts, setPolicy("changed", "1"), setPolicy("removed", "2"), setPolicy("back", "3")),
		inSequence(setPolicy("changed", "4"), setPolicy("back", "")),
		inSequence(setPolicy("removed", ""), setPolicy("back", "5"), setPolicy("new", "6")))
	for _, tt := range []struct {
		name, backup, current string
		records               []revocation.Record
	}{
		{"from the replaced store", backups[0], backups[2], nil},
		{"from a record", backups[0], "", records[2:]},
		{"from misordered records", backups[0], backups[1], []revocation.Record{records[2], records[0]}},
		{"from the backup", backups[2], backups[0], records[:2]},
	} {
		s, _ := mustRenew(t, copyOfFile(t, tt.backup), tt.current, RestoreOptions{Access: tt.records})
		got := ""
		mustView(t, s, func(r store.Reader) error {
			return r.Policies("quota", "", func(p store.Policy) bool { got += p.Subject + "=" + string(p.Value) + " "; return true })
		})
		if want := "back=5 changed=4 new=6 "; got != want {
			t.Errorf("%s: got %q; want %q", tt.name, got, want)
		}
		if n := accessOf(t, s).Lacks(records[2], late); n != 0 {
			t.Errorf("%s: the store lacks %d changes of the newest record; want 0", tt.name, n)
		}
	}
	if old, new := records[0].Lacks(records[2], late), records[2].Lacks(records[0], late); old != 4 || new != 0 {
		t.Errorf("the first record lacks %d changes and the last %d; want 4 and 0", old, new)
	}
}
