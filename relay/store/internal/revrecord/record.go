package sqlite

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/merge"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// AccessVersion is the version of the Access format.
const AccessVersion = 1

// Access records which hosts a store refuses, and its policies: what a restore must
// preserve when the store itself is lost. It contains no mail. Its JSON is a stored
// format, and equal state encodes to equal bytes.
type Access struct {
	V            int       `json:"v"` // AccessVersion
	StoreCreated time.Time `json:"store_created"`
	// FormerKeys are the fingerprints of the relay keys that rekeys replaced.
	FormerKeys []string           `json:"former_keys,omitempty"`
	Revoked    []RevokedEnrolment `json:"revoked,omitempty"` // including keys that were rotated
	Rotations  []AccessRotation   `json:"rotations,omitempty"`
	Published  []PublishedLink    `json:"published_rotations,omitempty"`
	Denials    []AccessDenial     `json:"denials,omitempty"`
	LastDenial int64              `json:"last_denial"` // the highest id ever assigned
	Lifted     []LiftedDenial     `json:"lifted_denials,omitempty"`
	DenyLists  []AccessDenyList   `json:"deny_lists,omitempty"`
	Policies   []AccessPolicy     `json:"policies,omitempty"` // including removed ones
}

// RevokedEnrolment is a store.Enrolment in an Access record.
type RevokedEnrolment struct {
	Key          wire.PublicKey `json:"host_pubkey"`
	Name         string         `json:"host_name"`
	OwnerFP      string         `json:"owner_fp,omitempty"`
	Account      string         `json:"account,omitempty"`
	Org          string         `json:"org,omitempty"`
	AuthorizedBy string         `json:"authorized_by"`
	ClientID     string         `json:"client_id,omitempty"`
	EnrolledAt   time.Time      `json:"enrolled_at"`
	RevokedAt    time.Time      `json:"revoked_at"`
	SessionEnds  time.Time      `json:"session_ends,omitzero"`
}

// AccessRotation is a store.Rotation in an Access record.
type AccessRotation struct {
	Old    wire.PublicKey `json:"old_pubkey"`
	New    wire.PublicKey `json:"new_pubkey"`
	Name   string         `json:"host_name"`
	Record []byte         `json:"record"`
	At     time.Time      `json:"at"`
}

// PublishedLink is a rotation that a host published for a key the store did not know.
type PublishedLink struct {
	AccessRotation
	Publisher wire.PublicKey `json:"publisher"`
	// OldEnrolled is set if the old key has enrolled since, so the link does not retire it.
	OldEnrolled bool `json:"old_enrolled,omitempty"`
}

// AccessDenial is a store.Denial in an Access record.
type AccessDenial struct {
	ID       int64     `json:"id"`
	HostFP   string    `json:"host_fp,omitempty"`
	ClientID string    `json:"client_id,omitempty"`
	Reason   string    `json:"reason"`
	Source   string    `json:"source"`
	AddedAt  time.Time `json:"added_at"`
	Until    time.Time `json:"until,omitzero"`
}

// AccessDenyList is a store.DenyList in an Access record.
type AccessDenyList struct {
	ID      string    `json:"jti"`
	Source  string    `json:"source"`
	IAT     time.Time `json:"iat"`
	Expires time.Time `json:"expires"`
}

// AccessPolicy is a store.Policy in an Access record.
type AccessPolicy struct {
	Kind      string    `json:"kind"`
	Subject   string    `json:"subject"`
	Value     string    `json:"value,omitempty"` // JSON; empty if the policy was removed
	ChangedAt time.Time `json:"changed_at"`
}

// LiftedDenial is the tombstone of a denial that was removed. A missing id does
// not prove a removal: two stores restored from one backup assign the same ids to
// different denials.
type LiftedDenial = tables.Tombstone

// Access returns the store's access record, read from one snapshot.
func (s *Store) Access(ctx context.Context) (a Access, err error) {
	err = s.View(ctx, func(r store.Reader) (err error) {
		a, err = readAccess(r.(reader))
		return err
	})
	return a, err
}

// readAccess reads the record of a store of any schema.
func readAccess(r reader) (Access, error) {
	a, err := merge.ReadAccess(r)
	return accessFrom(a), err
}

// ChangedAccess returns a part of the access record of a store of either backend: the entries
// about the subjects, which are host keys or subjects of policies, and the denials whose ID
// exceeds afterDenial. Its cost does not depend on the size of the record.
func ChangedAccess(r store.Reader, subjects []string, afterDenial int64) (Access, error) {
	backend, err := capability.Require[interface{ TableReader() tables.Reader }](r)
	if err != nil {
		return Access{}, err
	}
	a, err := merge.ReadChanges(backend.TableReader(), subjects, afterDenial)
	return accessFrom(a), err
}

// MergeAccess merges records, oldest first, into an open store of either backend as a restore
// would. It returns how many of their entries the store lacked, and changes nothing if none.
func MergeAccess(ctx context.Context, tx store.Tx, records []Access, at time.Time) (lacked int, warnings []string, err error) {
	backend, err := capability.Require[interface{ TableTx() *tables.Tx }](tx)
	if err != nil {
		return 0, nil, err
	}
	list, err := validateAll(records)
	if err != nil {
		return 0, nil, err
	}
	return merge.IntoStore(ctx, backend.TableTx(), list, at)
}

// validateAll validates the records and converts them for package merge.
func validateAll(records []Access) ([]merge.Access, error) {
	for i, a := range records {
		if err := a.Validate(); err != nil {
			return nil, fmt.Errorf("revocation record %d of %d is malformed: %w; remove it or restore without it", i+1, len(records), err)
		}
	}
	return convertAll(records, Access.forMerge), nil
}

func accessFrom(a merge.Access) Access {
	return Access{
		V: AccessVersion, StoreCreated: a.StoreCreated, FormerKeys: a.FormerKeys, LastDenial: a.LastDenial, Lifted: a.Lifted,
		Revoked:   convertAll(a.Revoked, func(e store.Enrolment) RevokedEnrolment { return RevokedEnrolment(e) }),
		Rotations: convertAll(a.Rotations, func(r store.Rotation) AccessRotation { return AccessRotation(r) }),
		Denials:   convertAll(a.Denials, func(d store.Denial) AccessDenial { return AccessDenial(d) }),
		DenyLists: convertAll(a.DenyLists, func(l store.DenyList) AccessDenyList { return AccessDenyList(l) }),
		Policies:  convertAll(a.Policies, func(p merge.Policy) AccessPolicy { return AccessPolicy(p) }),
		Published: convertAll(a.Published, func(p merge.PublishedLink) PublishedLink {
			return PublishedLink{AccessRotation(p.Rotation), p.Publisher, p.OldEnrolled}
		}),
	}
}

// forMerge converts the record to the types that package merge uses.
func (a Access) forMerge() merge.Access {
	return merge.Access{
		StoreCreated: a.StoreCreated, FormerKeys: a.FormerKeys, LastDenial: a.LastDenial, Lifted: a.Lifted,
		Revoked:   convertAll(a.Revoked, func(e RevokedEnrolment) store.Enrolment { return store.Enrolment(e) }),
		Rotations: convertAll(a.Rotations, func(r AccessRotation) store.Rotation { return store.Rotation(r) }),
		Denials:   convertAll(a.Denials, func(d AccessDenial) store.Denial { return store.Denial(d) }),
		DenyLists: convertAll(a.DenyLists, func(l AccessDenyList) store.DenyList { return store.DenyList(l) }),
		Policies:  convertAll(a.Policies, func(p AccessPolicy) merge.Policy { return merge.Policy(p) }),
		Published: convertAll(a.Published, func(p PublishedLink) merge.PublishedLink {
			return merge.PublishedLink{Rotation: store.Rotation(p.AccessRotation), Publisher: p.Publisher, OldEnrolled: p.OldEnrolled}
		}),
	}
}

func convertAll[From, To any](list []From, convert func(From) To) (converted []To) {
	converted = slices.Grow(converted, len(list))
	for _, v := range list {
		converted = append(converted, convert(v))
	}
	return converted
}

// Lacks counts what old has and a is missing: the hosts and credentials that are refused at
// the given time, and policy changes. It ignores denials that a lifted. The result is 0 if
// a descends from old or has merged it.
func (a Access) Lacks(old Access, at time.Time) (n int) {
	return a.forMerge().Lacks(old.forMerge(), at)
}

// Validate returns an error if no store could have produced the record.
func (a Access) Validate() error {
	if a.V != AccessVersion {
		return fmt.Errorf("it has version %d and this binary reads version %d", a.V, AccessVersion)
	}
	for i, e := range a.Revoked {
		if e.Key.IsZero() || !validTimes(e.EnrolledAt, e.RevokedAt) || !e.SessionEnds.IsZero() && !validTimes(e.SessionEnds) {
			return fmt.Errorf("revocation %d has no key or an invalid time", i+1)
		}
	}
	next := map[wire.PublicKey]wire.PublicKey{}
	for i, r := range a.Rotations {
		if _, twice := next[r.Old]; twice || !r.isValid() {
			return fmt.Errorf("rotation %d is incomplete or repeats a key", i+1)
		}
		next[r.Old] = r.New
	}
	if hasCycle(next) {
		return errors.New("its rotations form a cycle")
	}
	for i, p := range a.Published {
		if !p.isValid() || p.Publisher.IsZero() {
			return fmt.Errorf("published rotation %d is incomplete", i+1)
		}
	}
	last := int64(0)
	for _, d := range a.Denials {
		if d.ID <= last || d.HostFP == "" && d.ClientID == "" || !validTimes(d.AddedAt) || !d.Until.IsZero() && !validTimes(d.Until) {
			return fmt.Errorf("denial %d is incomplete or out of order", d.ID)
		}
		last = d.ID
	}
	if a.LastDenial < last || a.LastDenial > dbfile.MaxDenialID {
		return fmt.Errorf("its last denial id, %d, is out of range", a.LastDenial)
	}
	for i, l := range a.DenyLists {
		if l.ID == "" || !validTimes(l.IAT, l.Expires) {
			return fmt.Errorf("deny list %d has no id or an invalid time", i+1)
		}
	}
	for i, p := range a.Policies {
		if p.Kind == "" || !validTimes(p.ChangedAt) || p.Value != "" && !json.Valid([]byte(p.Value)) {
			return fmt.Errorf("policy %d has no kind, or an invalid time or value", i+1)
		}
	}
	return nil
}

func (r AccessRotation) isValid() bool {
	return !r.Old.IsZero() && !r.New.IsZero() && r.Old != r.New && len(r.Record) > 0 && validTimes(r.At)
}

func validTimes(times ...time.Time) bool {
	return !slices.ContainsFunc(times, func(t time.Time) bool { return !TimeInRange(t.UnixMilli()) })
}

func hasCycle(next map[wire.PublicKey]wire.PublicKey) bool {
	reachedFrom := map[wire.PublicKey]wire.PublicKey{}
	for start := range next {
		for key, ok := start, true; ok; key, ok = next[key] {
			if from, seen := reachedFrom[key]; seen && from == start {
				return true
			} else if seen {
				break
			}
			reachedFrom[key] = start
		}
	}
	return false
}
