package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Resolve implements [admin.API].
func (l *Local) Resolve(ctx context.Context, text string) (list []admin.Enrolment, err error) {
	if text = strings.TrimSpace(text); text == "" {
		return nil, fmt.Errorf("%w: specify a host by its name, fingerprint or key", errkind.ErrBadRequest)
	}
	if err := checkText("host", text); err != nil {
		return nil, err
	}
	list = []admin.Enrolment{}
	err = l.view(ctx, func(snap *snapshot) error {
		found, err := snap.resolveHosts(text)
		if err != nil {
			return err
		}
		var applicants []relay.JoinRequest
		if len(found) > 0 && wire.ValidHostName(text) {
			if applicants, err = snap.relay.Applicants(snap.Reader, text); err != nil {
				return err
			}
		}
		for _, e := range found {
			view, err := snap.detailedView(e)
			if err != nil {
				return err
			}
			history := view.HistoryOrZero()
			history.Namesakes = slices.DeleteFunc(slices.Clone(applicants), func(j relay.JoinRequest) bool { return j.Key == e.Key || j.Key == view.RotatedTo.Key })
			if len(history.Namesakes) > 0 {
				view.History = &history
			}
			list = append(list, view)
		}
		return nil
	})
	return list, err
}

// resolveHosts finds hosts by a current or former key, fingerprint or name, live hosts first.
// It returns each host once, under its current key. If that key is not enrolled, as when
// the host was forgotten, it returns the former key that matched. A host that has left is found
// too, because a thief may leave before the operator revokes it.
func (snap *snapshot) resolveHosts(text string) (found []store.Enrolment, err error) {
	keys, err := snap.matchingKeys(text)
	if err != nil {
		return nil, err
	}
	store.PrefetchEach(snap, keys, func(key wire.PublicKey) {
		_, _ = snap.currentHost(key)
		_, _ = snap.findEnrolment(key)
	})
	seen := map[wire.PublicKey]bool{}
	for _, key := range keys {
		host, errHost := snap.currentHost(key)
		current, errCurrent := snap.lastEnrolment(host.Key)
		matched, errMatched := snap.findEnrolment(key)
		if err := cmp.Or(errHost, errCurrent, errMatched); err != nil {
			return nil, err
		}
		if e := cmp.Or(current, matched); e != nil && !seen[host.Key] {
			seen[host.Key], found = true, append(found, *e)
		}
	}
	if found, err = snap.withoutSucceeded(found); err != nil {
		return nil, err
	}
	slices.SortStableFunc(found, func(a, b store.Enrolment) int { return cmp.Compare(revokedRank(a), revokedRank(b)) })
	return found[:min(len(found), admin.MaxResolved)], nil
}

// lastEnrolment is like findEnrolment, and also finds a host that has left.
func (snap *snapshot) lastEnrolment(key wire.PublicKey) (*store.Enrolment, error) {
	if e, err := snap.findEnrolment(key); e != nil || err != nil {
		return e, err
	}
	d, left, err := relay.ReadDeparture(snap.Reader, key)
	if !left {
		return nil, err
	}
	return &d.Enrolment, nil
}

// withoutSucceeded drops each host that has left if an enrolled one among the namesakes has its name now.
// An earlier host of another account does not count, or a revocation by name could hit the wrong host.
func (snap *snapshot) withoutSucceeded(namesakes []store.Enrolment) (kept []store.Enrolment, err error) {
	leftAt := map[wire.PublicKey]time.Time{}
	for _, e := range namesakes {
		d, _, err := relay.ReadDeparture(snap.Reader, e.Key)
		if err != nil {
			return nil, err
		}
		leftAt[e.Key] = d.LeftAt
	}
	for _, e := range namesakes {
		succeeds := func(other store.Enrolment) bool {
			tookName := other.Account == e.Account || !other.EnrolledAt.Before(leftAt[e.Key])
			return tookName && other.Live() && leftAt[other.Key].IsZero()
		}
		if leftAt[e.Key].IsZero() || !slices.ContainsFunc(namesakes, succeeds) {
			kept = append(kept, e)
		}
	}
	return kept, nil
}

// matchingKeys returns the keys that text may mean. A match on a key or fingerprint
// excludes matches on the name, because a host can choose any name.
func (snap *snapshot) matchingKeys(text string) (keys []wire.PublicKey, err error) {
	if key, err := wire.ParsePublicKey(text); err == nil {
		return []wire.PublicKey{key}, nil
	}
	var rows []store.Enrolment
	if fp, err := wire.ParseFingerprint(text); err == nil {
		if rows, err = snap.ByFingerprint(fp, admin.MaxResolved); err != nil {
			return nil, err
		}
		if len(rows) == 0 {
			keys, err = relay.DepartedKeys(snap.Reader, 1, func(key wire.PublicKey, _ string) bool { return key.Fingerprint() == fp })
		}
		if err != nil || len(keys) > 0 {
			return keys, err
		}
	}
	var departed []wire.PublicKey
	if len(rows) == 0 && wire.ValidHostName(text) {
		if rows, err = snap.enrolmentsNamed(text); err != nil {
			return nil, err
		}
		if keys, err = relay.RenamedKeys(snap.Reader, text); err != nil {
			return nil, err
		}
		departed, err = relay.DepartedKeys(snap.Reader, admin.MaxResolved, func(_ wire.PublicKey, name string) bool { return strings.EqualFold(name, text) })
	}
	for _, e := range rows {
		keys = append(keys, e.Key)
	}
	return append(keys, departed...), err
}

func revokedRank(e store.Enrolment) int {
	if e.Live() {
		return 0
	}
	return 1
}

// enrolmentsNamed returns the live and revoked enrolments with a name, or MaxResolved live
// ones. It relies on Enrolments listing hosts by name.
func (snap *snapshot) enrolmentsNamed(name string) ([]store.Enrolment, error) {
	live, err := snap.LiveByName(name, admin.MaxResolved)
	if err != nil || len(live) == admin.MaxResolved {
		return live, err
	}
	name = wire.FoldName(name)
	rows, more, err := readBatch(admin.MaxExamined, func(each func(store.Enrolment) bool) error {
		return snap.Enrolments(&store.Enrolment{Name: name}, func(e store.Enrolment) bool { return wire.FoldName(e.Name) == name && each(e) })
	})
	if more { // one of the rest may belong to another live host
		return nil, fmt.Errorf("%w: too many keys have had the name %s: give a fingerprint or key", errkind.ErrBadRequest, name)
	}
	return rows, err
}
