package sqlite

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// policySet sets a policy, or removes it if value is "". The clock never advances.
func policySet(subject, value string) story {
	return func(tx store.Tx) error {
		p := store.Policy{Kind: "quota", Subject: subject, ChangedAt: early.Add(time.Hour)}
		if value != "" {
			p.Value = []byte(value)
		}
		return tx.(store.PolicyTx).SetPolicy(p)
	}
}

func TestNewestPolicyChangeSurvivesARestore(t *testing.T) {
	t.Parallel()
	backups, records := history(t,
		all(hosts, policySet("changed", "1"), policySet("removed", "2"), policySet("back", "3")),
		all(policySet("changed", "4"), policySet("back", "")),
		all(policySet("removed", ""), policySet("back", "5"), policySet("new", "6")))
	for _, tt := range []struct {
		name, backup, current string
		records               []Access
	}{
		{"from the replaced store", backups[0], backups[2], nil},
		{"from a record", backups[0], "", records[2:]},
		{"from misordered records", backups[0], backups[1], []Access{records[2], records[0]}},
		{"from the backup", backups[2], backups[0], records[:2]},
	} {
		s, _ := renewed(t, duplicate(t, tt.backup), tt.current, Renewal{Access: tt.records})
		got := ""
		looks(t, s, func(r store.Reader) error {
			return r.(store.PolicyReader).Policies("quota", "", func(p store.Policy) bool { got += p.Subject + "=" + string(p.Value) + " "; return true })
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
