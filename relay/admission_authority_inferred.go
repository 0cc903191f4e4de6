package relay

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// inferAuthority returns the authority of a store that has none stored. Releases before 0.8.0
// stored none, so the relay may be open, or private with a lost setting. In doubt it is private.
func inferAuthority(v store.Reader) (StoredAuthority, error) {
	saved, err := store.State(v, state.IssuerKeys)
	if err != nil {
		return StoredAuthority{}, err
	}
	if saved != nil {
		keys, ok := state.DecodeIssuer(saved)
		if !ok {
			return StoredAuthority{Name: AuthorityJWKS, Serial: 1, Inferred: true}, nil
		}
		if open, err := wasOpenSince(v, keys.FetchedAt); !open {
			return StoredAuthority{Name: AuthorityJWKS, Issuer: keys.Issuer, Serial: 1, Inferred: true}, err
		}
	}
	approval := StoredAuthority{Name: AuthorityApproval, Serial: 1, Inferred: true}
	enforced, prepared, err := findApprovalUse(v)
	if err != nil || enforced {
		return approval, err
	}
	if prepared {
		if open, err := wasOpenSince(v, time.Time{}); !open {
			return approval, err
		}
	}
	return StoredAuthority{}, nil
}

// findApprovalUse looks for signs of approval mode. enforced means that a host was admitted in
// that mode. prepared covers what an open relay may have too, such as an unused invite.
func findApprovalUse(v store.Reader) (enforced, prepared bool, err error) {
	saved, err := store.State(v, state.PendingHosts)
	if err != nil {
		return false, false, err
	}
	if saved != nil {
		var pending []pendingHost
		prepared = json.Unmarshal(saved, &pending) != nil || len(pending) > 0
	}
	err = listPolicies(v, state.PolicyInvite, "", func(_ string, i store.Invite) bool {
		prepared, enforced = true, i.Uses > 0
		return !enforced
	})
	if err != nil || enforced {
		return enforced, prepared, err
	}
	// A decision has a name only if the host had asked, or was enrolled when approval began.
	isSign := func(j JoinRequest) bool { return j.State == StateApproved || j.Name != "" }
	err = listAdmissions(v, state.PolicyAdmission, wire.PublicKey{}, MaxItems, isSign, func(j JoinRequest, e store.Enrolment) bool {
		prepared = true
		if j.State == StateApproved {
			enforced = j.Name != "" || e.AuthorizedBy == admission{}.authorizedBy()
		}
		return !enforced
	})
	return enforced, prepared, err
}

// wasOpenSince reports whether the store shows that it was served as an open relay after t. It
// returns false with an error.
func wasOpenSince(v store.Reader, t time.Time) (bool, error) {
	if started, err := hasStartedSince(v, t); started || err != nil {
		return started, err
	}
	return hasUnapprovedHostSince(v, t)
}

// hasStartedSince reports whether the log has a start after t. Every release that logs its
// starts also stores a private authority.
func hasStartedSince(v store.Reader, t time.Time) (bool, error) {
	restores, err := v.Log("restore", 0, 1)
	if err != nil {
		return false, err
	}
	var restore struct {
		At      time.Time `json:"at"`
		TakenAt time.Time `json:"taken_at"`
	}
	if len(restores) > 0 && json.Unmarshal(restores[0].Receipt, &restore) != nil {
		restore.At = restores[0].At
	}
	starts, err := v.Log("start", 0, store.LogKeep)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(starts, func(start store.Op) bool {
		// A restore merges the log of the store that it replaces, which may be an empty, open one.
		merged := !start.At.Before(restore.TakenAt) && !start.At.After(restore.At)
		return start.At.After(t) && !merged
	}), nil
}

// hasUnapprovedHostSince reports whether a live host enrolled after t without an account or an
// approval. A start in approval mode would have approved it. It reads at most MaxItems hosts.
func hasUnapprovedHostSince(v store.Reader, t time.Time) (bool, error) {
	var hosts []store.Enrolment
	if err := v.Enrolments(nil, func(e store.Enrolment) bool { hosts = append(hosts, e); return len(hosts) < MaxItems }); err != nil {
		return false, err
	}
	for _, e := range hosts {
		if !e.Live() || e.Account != "" || !e.EnrolledAt.After(t) {
			continue
		}
		a, err := readAdmission(v, e.Key)
		if err != nil {
			return false, err
		}
		former, err := v.RotatedFrom(e.Key, 1)
		if err != nil {
			return false, err
		}
		enrolledSince := t.IsZero() || len(former) == 0 // a rotation resets EnrolledAt
		if a.State == "" && enrolledSince {
			return true, nil
		}
	}
	return false, nil
}
