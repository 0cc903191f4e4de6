package service

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// hostSet holds every key and fingerprint of some hosts, as text. The nil set matches all hosts.
type hostSet map[string]bool

// findHostSet returns the hosts that have or had a name, fingerprint or key, or nil for "".
// Unlike Resolve, it includes hosts that only the relay log remembers.
func (snap *snapshot) findHostSet(ctx context.Context, text string) (hostSet, error) {
	if err := checkText("host", text); err != nil || text == "" {
		return nil, err
	}
	text = strings.TrimSpace(text)
	set := hostSet{}
	match := func(h admin.Host) bool { return h.Name != "" && strings.EqualFold(h.Name, text) }
	if fp, err := wire.ParseFingerprint(text); err == nil { // a denial may name a key that the relay never saw
		set[fp], match = true, func(h admin.Host) bool { return h.Fingerprint == fp }
	}
	live, errLive := snap.LiveByName(text, admin.MaxResolved)
	known, errKnown := snap.matchingKeys(text)
	logged, errLogged := snap.loggedKeys(ctx, match)
	if err := cmp.Or(errLive, errKnown, errLogged); err != nil {
		return nil, err
	}
	if len(live) == admin.MaxResolved { // matchingKeys omits the rest
		return nil, fmt.Errorf("%w: too many hosts have the name %s: give a fingerprint or key", errkind.ErrBadRequest, text)
	}
	for _, key := range append(known, logged...) {
		if set[key.String()] {
			continue
		}
		keys, err := relay.HostKeys(snap.Reader, key)
		if err != nil {
			return nil, err
		}
		for _, k := range keys {
			set[k.String()], set[k.Fingerprint()] = true, true
		}
	}
	if len(set) == 0 {
		return nil, fmt.Errorf("%w: the relay remembers no host with that name: give a fingerprint or key, or see agentmbx relay admin hosts", errkind.ErrNotFound)
	}
	return set, nil
}

// loggedKeys returns the matching hosts in the log entries about keys without an enrolment.
func (snap *snapshot) loggedKeys(ctx context.Context, match func(admin.Host) bool) (keys []wire.PublicKey, err error) {
	for _, op := range []string{"forget", "approve", "reject"} {
		errScan := snap.scanLog(ctx, admin.LogFilter{Op: op, Limit: admin.LogBatch}, func(o store.Op) bool {
			var entry struct{ Change struct{ Hosts []admin.Host } }
			_ = json.Unmarshal(o.Receipt, &entry) // an entry of another shape names no host
			for _, h := range entry.Change.Hosts {
				if match(h) {
					keys = append(keys, h.Key)
				}
			}
			return true
		})
		err = cmp.Or(err, errScan)
	}
	return keys, err
}

func (s hostSet) hasKey(key wire.PublicKey) bool { return s == nil || s[key.Fingerprint()] }

// knownKeys returns the keys of the set. It returns nil if the set matches other keys too, as it does
// with the fingerprint of a key that the relay has forgotten.
func (s hostSet) knownKeys() (keys []wire.PublicKey) {
	for text := range s {
		if key, err := wire.ParsePublicKey(text); err == nil {
			keys = append(keys, key)
		}
	}
	if len(s) > 2*len(keys) { // each key is there with its fingerprint
		return nil
	}
	return keys
}

// occursIn reports whether text contains one of the keys or fingerprints as a word.
func (s hostSet) occursIn(text []byte) bool {
	if s == nil {
		return true
	}
	for word := range bytes.FieldsFuncSeq(text, func(r rune) bool { return strings.ContainsRune(`" (),.:;\`, r) }) {
		if s[string(word)] {
			return true
		}
	}
	return false
}

// resolveFilter replaces a filter's target with its current key, and returns all keys of
// its sender. Either may be zero.
func (snap *snapshot) resolveFilter(target *wire.PublicKey, sender wire.PublicKey) (senders []wire.PublicKey, err error) {
	host, err := snap.currentHost(*target)
	if err != nil {
		return nil, err
	}
	*target = host.Key
	return relay.HostKeys(snap.Reader, sender)
}
