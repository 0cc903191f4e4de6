// Package group holds the member lists of host groups, and a host's record of exchanging them.
// It does no I/O.
//
// Each use of a group link has a serial number, which identifies the membership that it creates.
// A list has the current members and the serials that were removed, and a removal is permanent.
// Any two lists of one introducer can therefore be merged, which a restored introducer relies on.
package group

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Limits of a list.
const (
	MaxSize    = 100 // hosts in a group, including its introducer
	MaxFormer  = 4   // former keys of one member
	maxRemoved = 1000

	maxExpelledNames = 100

	// maxAhead is how far a list's number may be ahead of the clock. The limit rises with time, so
	// a thief cannot sign a number that the introducer is unable to exceed.
	maxAhead = 100 * 365 * 24 * time.Hour
)

// Member is an entry in a list.
type Member struct {
	Serial int64            `json:"serial"`
	Name   string           `json:"name"`
	Joined wire.PublicKey   `json:"joined_key"`
	Key    wire.PublicKey   `json:"key"`                   // the newest that the introducer knows
	Former []wire.PublicKey `json:"former_keys,omitempty"` // newest first; mail that they signed may be on its way
}

// HostID returns the member's name in the form in which names are compared.
func (m Member) HostID() string { return wire.FoldName(m.Name) }

// Keys returns every key in the entry.
func (m Member) Keys() []wire.PublicKey {
	return append([]wire.PublicKey{m.Key, m.Joined}, m.Former...)
}

// List is one version of a group's membership. It does not include the introducer.
type List struct {
	Number  int64    `json:"number"`            // rises with each change, and is at least every serial
	Members []Member `json:"members,omitempty"` // ordered by serial
	Removed []int64  `json:"removed,omitempty"` // ascending
	Horizon int64    `json:"horizon,omitzero"`  // every serial up to this is removed, unless it is in Members

	// Expelled has the removed serials whose hosts the owner removed, in ascending order. It
	// matters to a member that has seen such a host leave, as a thief may do to keep its mail open.
	Expelled []int64 `json:"expelled,omitempty"`

	// ExpelledNames has the hosts that the owner removed after they had left, ordered by serial.
	// Version 0.9.0 stored only the name of a host that left.
	ExpelledNames []ExpelledName `json:"expelled_names,omitempty"`
}

// ExpelledName identifies the former members with a host ID and any serial up to Through.
type ExpelledName struct {
	HostID  string `json:"name"`
	Through int64  `json:"through"`
}

// Find returns the member with a serial.
func (l List) Find(serial int64) (Member, bool) {
	i, found := slices.BinarySearchFunc(l.Members, serial, func(m Member, serial int64) int { return cmp.Compare(m.Serial, serial) })
	if !found {
		return Member{}, false
	}
	return l.Members[i], true
}

// Named returns the member with a host ID.
func (l List) Named(hostID string) (Member, bool) {
	i := slices.IndexFunc(l.Members, func(m Member) bool { return m.HostID() == hostID })
	if i < 0 {
		return Member{}, false
	}
	return l.Members[i], true
}

// Has reports whether the same host has m's serial in l. Its key may have been rotated since.
func (l List) Has(m Member) bool {
	own, found := l.Find(m.Serial)
	return found && own.Name == m.Name && own.Joined == m.Joined
}

// HasRemoved reports whether a serial can never be a member's again.
func (l List) HasRemoved(serial int64) bool {
	if _, isMember := l.Find(serial); isMember {
		return false
	}
	_, listed := slices.BinarySearch(l.Removed, serial)
	return listed || serial <= l.Horizon
}

// IsUnused reports whether a host may join with a serial.
func (l List) IsUnused(serial int64) bool {
	_, isMember := l.Find(serial)
	return !isMember && !l.HasRemoved(serial)
}

// Space returns how many more hosts may join.
func (l List) Space() int { return MaxSize - 1 - len(l.Members) }

// Follows reports whether l may replace old: it is no older, keeps all of old's removals, and
// has or has removed each of old's members.
func (l List) Follows(old List) bool {
	if l.Number < old.Number || l.Horizon < old.Horizon {
		return false
	}
	forgetsRemoval := slices.ContainsFunc(old.Removed, func(serial int64) bool { return !l.HasRemoved(serial) })
	forgetsMember := slices.ContainsFunc(old.Members, func(m Member) bool { return !l.Has(m) && !l.HasRemoved(m.Serial) })
	bringsBack := slices.ContainsFunc(l.Members, func(m Member) bool { return old.HasRemoved(m.Serial) })
	return !forgetsRemoval && !forgetsMember && !bringsBack
}

// Add adds a member with an unused serial, in place of any member of that name.
func (l *List) Add(m Member) {
	if former, found := l.Named(m.HostID()); found {
		l.Remove(former.Serial)
	}
	l.Members = append(slices.Clone(l.Members), m)
	slices.SortFunc(l.Members, func(a, b Member) int { return cmp.Compare(a.Serial, b.Serial) })
	l.Number = max(l.Number+1, m.Serial)
}

// Remove ends the given serials, whether or not they were used. It leaves copies of l unchanged.
func (l *List) Remove(serials ...int64) {
	l.Members = slices.DeleteFunc(slices.Clone(l.Members), func(m Member) bool { return slices.Contains(serials, m.Serial) })
	removed := slices.Concat(l.Removed, serials)
	slices.Sort(removed)
	removed = slices.Compact(removed)
	l.Number++
	if len(removed) > 0 {
		l.Number = max(l.Number, removed[len(removed)-1])
	}
	if excess := len(removed) - maxRemoved; excess > 0 {
		l.Horizon = max(l.Horizon, removed[excess-1])
	}
	l.Removed = slices.DeleteFunc(removed, func(serial int64) bool { return serial <= l.Horizon })
}

// Expel is like Remove, and also adds the serials to l.Expelled.
func (l *List) Expel(serials ...int64) {
	l.Remove(serials...)
	l.markExpelled(slices.Concat(l.Expelled, serials))
}

func (l *List) markExpelled(expelled []int64) {
	slices.Sort(expelled)
	expelled = slices.DeleteFunc(slices.Compact(expelled), func(serial int64) bool { return !l.HasRemoved(serial) })
	l.Expelled = lastOf(expelled, maxRemoved)
}

// ExpelName records that the owner has removed a host that had left. serial is 0 if it is not known.
func (l *List) ExpelName(hostID string, serial int64) {
	l.Number++
	through := l.Number
	if successor, found := l.Named(hostID); found {
		through = successor.Serial - 1
	}
	l.addExpelledNames([]ExpelledName{{hostID, cmp.Or(serial, through)}})
}

func (l *List) addExpelledNames(names []ExpelledName) {
	all := slices.Concat(l.ExpelledNames, names)
	slices.SortFunc(all, func(a, b ExpelledName) int {
		return cmp.Or(cmp.Compare(a.Through, b.Through), cmp.Compare(a.HostID, b.HostID))
	})
	l.ExpelledNames = lastOf(slices.Compact(all), maxExpelledNames)
}

// HasExpelled reports whether the owner has removed a former member. serial is 0 if it is not known.
func (l List) HasExpelled(hostID string, serial int64) bool {
	byName := slices.ContainsFunc(l.ExpelledNames, func(e ExpelledName) bool { return e.HostID == hostID && serial <= e.Through })
	return byName || slices.Contains(l.Expelled, serial)
}

func lastOf[T any](list []T, n int) []T { return list[max(len(list)-n, 0):] }

// Merge returns a list that follows both a and b. If they gave one serial to two hosts, neither
// stays. If they gave one name to two hosts, the one with the newer link stays.
func Merge(a, b List) List {
	removed := slices.Concat(a.Removed, b.Removed)
	bySerial := map[int64]Member{}
	for _, m := range slices.Concat(b.Members, a.Members) {
		bySerial[m.Serial] = m
	}
	merged := List{Number: max(a.Number, b.Number), Horizon: max(a.Horizon, b.Horizon)}
	for _, serial := range slices.Sorted(maps.Keys(bySerial)) {
		m := bySerial[serial]
		allows := func(l List) bool { return l.Has(m) || l.IsUnused(serial) }
		_, replaces := merged.Named(m.HostID())
		fits := replaces || merged.Space() > 0
		if allows(a) && allows(b) && fits {
			merged.Add(m)
		} else {
			removed = append(removed, serial)
		}
	}
	merged.Remove(removed...)
	merged.markExpelled(slices.Concat(a.Expelled, b.Expelled))
	merged.addExpelledNames(slices.Concat(a.ExpelledNames, b.ExpelledNames))
	return merged
}

// Signed is a list with its introducer's signature, which covers the bytes of Text.
type Signed struct {
	Text string `json:"list,omitempty"`
	Sig  string `json:"sig,omitempty"`
}

const recordType = "group-list"

// record is the signed form of a list. Its type separates it from all else that a host key signs.
type record struct {
	V    int    `json:"v"`
	Type string `json:"type"`
	List
}

// Sign signs l with the introducer's key.
func (l List) Sign(key wire.PrivateKey) (Signed, error) {
	text, err := wire.Marshal(record{1, recordType, l})
	if err != nil {
		return Signed{}, err
	}
	return Signed{string(text), key.Sign(text)}, nil
}

// IsSignedBy reports whether key signed the list.
func (s Signed) IsSignedBy(key wire.PublicKey) bool { return key.Verify([]byte(s.Text), s.Sig) }

// Parse returns the list if it is well formed. It does not check the signature.
func (s Signed) Parse(now time.Time) (List, error) {
	var r record
	if wire.Decode([]byte(s.Text), &r) != nil || r.V != 1 || r.Type != recordType {
		return List{}, errors.New("not a member list")
	}
	if r.Number <= 0 || r.Number > now.Add(maxAhead).UnixMilli() || r.Horizon < 0 || r.Horizon > r.Number {
		return List{}, errors.New("the list's number is out of range")
	}
	if r.Space() < 0 || len(r.Removed) > maxRemoved || len(r.Expelled) > maxRemoved || len(r.ExpelledNames) > maxExpelledNames {
		return List{}, errors.New("the list is too long")
	}
	return r.List, cmp.Or(r.checkMembers(), r.checkRemoved())
}

func (l List) checkMembers() error {
	var last int64
	names := map[string]bool{}
	for i, m := range l.Members {
		validKeys := len(m.Former) <= MaxFormer && !slices.Contains(m.Keys(), wire.PublicKey{})
		validName := wire.ValidHostName(m.Name) && !names[m.HostID()]
		if m.Serial <= last || m.Serial > l.Number || !validKeys || !validName {
			return fmt.Errorf("member %d of the list is malformed", i+1)
		}
		last, names[m.HostID()] = m.Serial, true
	}
	return nil
}

func (l List) checkRemoved() error {
	last := l.Horizon
	for _, serial := range l.Removed {
		if _, isMember := l.Find(serial); isMember || serial <= last || serial > l.Number {
			return errors.New("the list's removals are malformed")
		}
		last = serial
	}
	return nil
}
