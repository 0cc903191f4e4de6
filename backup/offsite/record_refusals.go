package offsite

import (
	"encoding/json"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
)

// Refusals returns the revocations, denials, rejections, holds, discards and private authority in
// r. Merging them gives no host access, even if a thief of the relay's key has forged the record.
func (r Record) Refusals() Access {
	a, _ := limitHistory(r.Access, 0) // a live host's rotation would give its place to another key
	a.Lifted, a.DenyLists = nil, nil
	a.Policies = slices.DeleteFunc(slices.Clone(a.Policies), func(p revocation.Policy) bool { return !refuses(p) })
	return a
}

func refuses(p revocation.Policy) bool {
	var value struct{ Name, State string }
	decoded := json.Unmarshal([]byte(p.Value), &value) == nil
	switch p.Kind {
	case store.PolicyWithheld, store.PolicyTokenRevoked:
		return p.Value != ""
	case store.PolicyAuthority:
		return decoded && value.Name != "" && value.Name != store.AuthorityOpen
	}
	return p.Kind == store.PolicyAdmission && value.State == store.AdmissionRejected
}

// onlyAuthority reduces a record to the policy that says who may enrol. If the operator starts an
// empty store although the bucket has an earlier store's records, the new store merges only this
// part of them. Without it, a private relay would come back open to any host.
func onlyAuthority(a Access) Access {
	return Access{V: a.V, StoreCreated: a.StoreCreated,
		Policies: slices.DeleteFunc(a.Policies, func(p revocation.Policy) bool { return p.Kind != store.PolicyAuthority })}
}
