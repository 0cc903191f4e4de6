package sqlite

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Lacks counts the hosts and credentials that old refuses at a time and a does not,
// apart from denials that a lifted, and the policy changes that only old has. It is 0
// if a continues old or has merged it.
func (a Access) Lacks(old Access, at time.Time) (n int) {
	revoked, denied := map[wire.PublicKey]bool{}, map[[2]string]bool{}
	for _, e := range a.Revoked {
		revoked[e.Key] = true
	}
	for _, d := range a.Denials {
		denied[[2]string{d.HostFP, d.ClientID}] = true
	}
	for _, e := range old.Revoked {
		if !revoked[e.Key] {
			n++
		}
	}
	// A bulk unblock can push its own tombstones out of the list.
	overflowed := len(a.Lifted) >= tables.KeepLifted && a.LastDenial >= old.LastDenial
	for _, d := range withoutLifted(old.Denials, a.Lifted) {
		if !overflowed && !denied[[2]string{d.HostFP, d.ClientID}] && (d.Until.IsZero() || d.Until.After(at)) {
			n++
		}
	}
	return n + a.lacksPolicies(old)
}
