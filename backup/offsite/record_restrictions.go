package offsite

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// divergence has the combined records of two lineages.
type divergence struct {
	ours, theirs revocation.Record
	since        time.Time // when their lineage left ours; zero if that is unknown
	now          time.Time
}

// divergenceFrom pairs the store's records with those of w.
func (s folderScan) divergenceFrom(w writer, ours, theirs revocation.Record) divergence {
	d := divergence{ours: ours, theirs: theirs, now: s.now}
	ownLine := s.self.lineage()
	for _, a := range slices.Backward(w.lineage()) {
		if indexOf(ownLine, a.ID) >= 0 {
			break
		}
		d.since = writer{ID: a.ID}.began()
	}
	return d
}

// countLacked counts their restrictions that we lack: the entries without which our store may admit
// a key or deliver mail that theirs refuses. Unlike [Record.Refusals], these are not all safe to merge.
func (d divergence) countLacked() int {
	ours, theirs := d.ours, d.theirs
	// A denial that either side lifted neither is a restriction nor covers one.
	ours.Lifted = keepLast(slices.Concat(ours.Lifted, theirs.Lifted), func(l store.LiftedDenial) store.LiftedDenial { return l })
	theirs.Lifted = nil
	theirs.Policies = slices.DeleteFunc(slices.Clone(theirs.Policies), func(p revocation.Policy) bool { return !restricts(p) })
	return ours.Lacks(theirs, d.now) + d.countUnretiredKeys() + d.countStaleInvites()
}

// restricts reports whether p counts as a restriction. Approvals, quotas and sign-ins do not, so a
// rehearsal that has changed nothing else leaves no lasting conflict.
func restricts(p revocation.Policy) bool {
	switch p.Kind {
	case state.PolicyAccount:
		return p.Value != ""
	case state.PolicyForgotten:
		// After a routine removal, such as leaving, the host may enrol again as before. It matters
		// only in an account, where another host may have taken the name.
		var host struct {
			Account string
			Routine bool
		}
		harmless := json.Unmarshal([]byte(p.Value), &host) == nil && host.Routine && host.Account == ""
		return p.Value != "" && !harmless
	}
	return refuses(p)
}

// countUnretiredKeys counts the former keys that only they know from a published rotation. A host
// publishes one to a recovered relay that has lost its enrolment, which our store may still have.
func (d divergence) countUnretiredKeys() (n int) {
	retired := map[wire.PublicKey]bool{}
	for _, e := range d.ours.Revoked {
		retired[e.Key] = true
	}
	for _, link := range d.ours.Published {
		retired[link.Old] = true
	}
	for _, link := range d.theirs.Published {
		if !link.OldEnrolled && !retired[link.Old] {
			n++
		}
	}
	return n
}

// countStaleInvites counts the invites that they revoked or used, and that our store may still accept.
// It compares states instead of times, because a recovery rewrites open invites to close them.
func (d divergence) countStaleInvites() (n int) {
	ours, usedThere := invitesIn(d.ours), d.invitesOfUnknownHosts()
	for id, their := range invitesIn(d.theirs) {
		our, recorded := ours[id]
		if recorded && our.State(d.now) != store.InviteOpen {
			continue
		}
		// Our store may have an invite that it did not upload, but not one that they created.
		if !recorded && !d.since.IsZero() && their.CreatedAt.After(d.since) {
			continue
		}
		if their.Ended == store.InviteRevoked || their.Uses > our.Uses || usedThere[id] {
			n++
		}
	}
	return n
}

// invitesIn returns the invites by their IDs. One that was removed or is malformed has no uses left.
func invitesIn(a revocation.Record) map[string]store.Invite {
	invites := map[string]store.Invite{}
	for _, p := range a.Policies {
		if p.Kind != state.PolicyInvite {
			continue
		}
		var invite store.Invite
		if json.Unmarshal([]byte(p.Value), &invite) != nil {
			invite = store.Invite{}
		}
		invites[p.Subject] = invite
	}
	return invites
}

// invitesOfUnknownHosts returns the IDs of the invites that admitted a host only on their side. The
// numbers of uses do not show that if both sides have used an invite.
func (d divergence) invitesOfUnknownHosts() map[string]bool {
	known, ids := map[string]bool{}, map[string]bool{}
	for _, p := range d.ours.Policies {
		if p.Kind == state.PolicyAdmission {
			known[p.Subject] = true
		}
	}
	for _, p := range d.theirs.Policies {
		var admission struct{ Invite string }
		if p.Kind == state.PolicyAdmission && !known[p.Subject] && json.Unmarshal([]byte(p.Value), &admission) == nil {
			ids[admission.Invite] = true
		}
	}
	return ids
}
