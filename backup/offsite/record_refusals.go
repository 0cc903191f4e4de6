package offsite

import (
	"encoding/json"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// Refusals returns the revocations, denials, rejections, holds, discards and private authority in
// r. Merging them gives no host access, even if a thief of the relay's key has forged the record.
func (r Record) Refusals() revocation.Record {
	a, _ := limitHistory(r.Access, 0) // a live host's rotation would give its place to another key
	a.Lifted, a.DenyLists = nil, nil
	a.Policies = slices.DeleteFunc(slices.Clone(a.Policies), func(p revocation.Policy) bool { return !refuses(p) })
	return a
}

func refuses(p revocation.Policy) bool {
	var value struct{ Name, State string }
	decoded := json.Unmarshal([]byte(p.Value), &value) == nil
	switch p.Kind {
	case state.PolicyWithheld, state.PolicyTokenRevoked:
		return p.Value != ""
	case state.PolicyAuthority:
		return decoded && value.Name != "" && value.Name != store.AuthorityOpen
	}
	return p.Kind == state.PolicyAdmission && value.State == store.AdmissionRejected
}

// onlyAuthority reduces a record to the policy that says who may enrol. If the operator starts an
// empty store although the bucket has an earlier store's records, the new store merges only this
// part of them. Without it, a private relay would come back open to any host.
func onlyAuthority(a revocation.Record) revocation.Record {
	return revocation.Record{V: a.V, StoreCreated: a.StoreCreated,
		Policies: slices.DeleteFunc(a.Policies, func(p revocation.Policy) bool { return p.Kind != state.PolicyAuthority })}
}
