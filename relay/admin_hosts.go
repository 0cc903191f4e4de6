package relay

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// SourceOperator is the source of the denials that Block and AddDenial add.
const SourceOperator = "operator"

type hostEntry struct {
	Key         wire.PublicKey `json:"key"`
	Fingerprint string         `json:"fingerprint"`
	Name        string         `json:"name,omitempty"`
}

type denialEntry struct {
	ID       int64     `json:"id,omitempty"`
	HostFP   string    `json:"host_fp,omitempty"`
	ClientID string    `json:"client_id,omitempty"`
	Reason   string    `json:"reason"`
	Source   string    `json:"source"`
	Until    time.Time `json:"until,omitzero"`
}

func newDenialEntry(d store.Denial) *denialEntry {
	return &denialEntry{d.ID, d.HostFP, d.ClientID, d.Reason, d.Source, d.Until}
}

// DenialSpec describes a denial of the hosts that match both HostFP and ClientID.
type DenialSpec struct {
	HostFP   string    // fingerprint of the host key, or "" for any
	ClientID string    // an account's credential, or "" for any
	Until    time.Time // zero means until it is removed
}

// Block denies a host until the given time, or until it is unblocked if that is zero,
// and ends its long polls. changed is false if the same block already exists.
func (r *Relay) Block(ctx context.Context, key wire.PublicKey, until time.Time, d Deed) (changed bool, err error) {
	if key.IsZero() {
		return false, fmt.Errorf("%w: a host key is required", ErrBadDeed)
	}
	_, changed, err = r.denyHosts(ctx, "block", DenialSpec{HostFP: key.Fingerprint(), Until: until}, key, d)
	return changed, err
}

// AddDenial denies the hosts that match s and ends their long polls. changed is false
// if the same denial already exists.
func (r *Relay) AddDenial(ctx context.Context, s DenialSpec, d Deed) (added store.Denial, changed bool, err error) {
	if s.HostFP == "" && s.ClientID == "" {
		return added, false, fmt.Errorf("%w: a host fingerprint or a client ID is required", ErrBadDeed)
	}
	if s.HostFP != "" {
		if s.HostFP, err = wire.ParseFingerprint(s.HostFP); err != nil {
			return added, false, fmt.Errorf("%w: host_fp: %w", ErrBadDeed, err)
		}
	}
	if !ValidClientID(s.ClientID) && s.ClientID != "" {
		return added, false, fmt.Errorf("%w: a client ID must be 1 to %d printable characters", ErrBadDeed, MaxClientID)
	}
	return r.denyHosts(ctx, "deny", s, wire.PublicKey{}, d)
}

// denyHosts adds an operator's denial, replacing the operator's active denials of the same
// host and credential, so that one Unblock lifts it. If the host has rotated, its new key
// gets a separate denial. Denied hosts are sent d.Reason. key is the host's key, or zero if
// it is unknown.
func (r *Relay) denyHosts(ctx context.Context, op string, s DenialSpec, key wire.PublicKey, d Deed) (put store.Denial, changed bool, err error) {
	if !s.Until.IsZero() {
		s.Until = storeio.Time(s.Until)
		if !s.Until.After(r.now()) {
			return put, false, fmt.Errorf("%w: a block must end in the future", ErrBadDeed)
		}
	}
	err = r.runAdminAction(ctx, op, d, func(c *txn, entry *actionEntry) (bool, error) {
		changed = false
		want := store.Denial{HostFP: s.HostFP, ClientID: s.ClientID, Reason: d.Reason, Source: SourceOperator, AddedAt: entry.at, Until: s.Until}
		fps, err := c.withSuccessors(s.HostFP)
		if err != nil {
			return false, err
		}
		if !key.IsZero() { // withSuccessors does not follow published rotations
			current, err := CurrentKey(c, key)
			if err != nil {
				return false, err
			}
			fps = slices.Compact(append(fps, current.Fingerprint()))
		}
		for i, fp := range fps {
			w := want
			w.HostFP = fp
			stored, added, err := c.putOperatorDenial(w, entry)
			if err != nil {
				return false, err
			}
			if i == 0 {
				put = stored
			} else if added {
				entry.Denials = append(entry.Denials, newDenialEntry(w))
			}
			changed = changed || added
		}
		if !changed {
			return false, nil
		}
		entry.Denial = newDenialEntry(want)
		if key.IsZero() {
			return true, nil
		}
		e, err := c.Enrolment(key)
		reported := err == nil && e.Live()
		if err := ignoreNotFound(err); err != nil {
			return false, err
		}
		entry.Host = &hostEntry{key, want.HostFP, e.Name}
		if reported {
			return true, nil
		}
		return true, c.emitEffect(Effect{Kind: Denied, At: entry.at, Host: key}) // reportDenied skips hosts that are not enrolled
	})
	return put, changed && err == nil, err
}

// putOperatorDenial replaces the denials of the same host and credential, unless an
// equal one exists. It returns the denial that is then in force.
func (c *txn) putOperatorDenial(want store.Denial, entry *actionEntry) (stored store.Denial, added bool, err error) {
	older, err := c.operatorDenials(want, entry.at)
	if err != nil {
		return stored, false, err
	}
	if len(older) == 1 && older[0].Reason == want.Reason && older[0].Until.Equal(want.Until) {
		return older[0], false, nil
	}
	for _, o := range older {
		if err := c.RemoveDenial(o.ID); err != nil {
			return stored, false, err
		}
		entry.Replaced = append(entry.Replaced, o.ID)
	}
	if err := c.AddDenial(want); err != nil {
		return stored, false, err
	}
	if err := c.DenialsNaming(want.HostFP, want.ClientID, func(o store.Denial) bool { stored = o; return false }); err != nil {
		return stored, false, err
	}
	return stored, true, c.reportDenied(want)
}

// MaxClientID is the maximum length of the ID of an account's credential.
const MaxClientID = 200

// ValidClientID reports whether s is 1 to [MaxClientID] printable characters, counted
// in UTF-16 code units as in a token.
func ValidClientID(s string) bool {
	return s != "" && wire.UTF16Len(s) <= MaxClientID && display.Printable(s) && !strings.ContainsRune(s, unicode.ReplacementChar)
}

// operatorDenials returns the operator's active denials with the same host and credential as want.
func (c *txn) operatorDenials(want store.Denial, at time.Time) (list []store.Denial, err error) {
	err = c.DenialsNaming(want.HostFP, want.ClientID, func(d store.Denial) bool {
		if d.Source == SourceOperator && (d.Until.IsZero() || d.Until.After(at)) {
			list = append(list, d)
		}
		return true
	})
	return list, err
}

// DenialRef identifies a denial by ID. HostFP and AddedAt are optional; if set, they
// must match too.
type DenialRef struct {
	ID      int64
	HostFP  string
	AddedAt time.Time
}

func (ref DenialRef) matches(d store.Denial) bool {
	return d.ID == ref.ID && (ref.HostFP == "" || ref.HostFP == d.HostFP) && (ref.AddedAt.IsZero() || ref.AddedAt.Equal(d.AddedAt))
}

// Unblock removes a denial and returns it. It returns [store.ErrNotFound] if no denial
// matches ref.
func (r *Relay) Unblock(ctx context.Context, ref DenialRef, d Deed) (was store.Denial, err error) {
	id := ref.ID
	if id <= 0 || id == math.MaxInt64 {
		return was, fmt.Errorf("denial %d: %w", id, store.ErrNotFound)
	}
	err = r.runAdminAction(ctx, "unblock", d, func(c *txn, entry *actionEntry) (bool, error) {
		was = store.Denial{}
		err := c.Denials("", id+1, func(d store.Denial) bool { was = d; return false })
		if err == nil && !ref.matches(was) {
			err = store.ErrNotFound
		}
		if err == nil {
			err = c.RemoveDenial(id)
		}
		if err != nil {
			return false, fmt.Errorf("denial %d: %w", id, err)
		}
		e := Effect{Kind: Undenied, At: entry.at}
		if hosts, _, err := c.hostsDeniedBy(was); err != nil {
			return false, err
		} else if len(hosts) > 0 {
			e.Host = hosts[0].Key
			entry.Host = &hostEntry{e.Host, e.Host.Fingerprint(), hosts[0].Name}
		}
		entry.Denial = newDenialEntry(was)
		return true, c.emitEffect(e)
	})
	if err != nil {
		return store.Denial{}, err
	}
	return was, nil
}
