package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Resolve implements [Service].
func (l *Local) Resolve(ctx context.Context, text string) (list []Enrolment, err error) {
	if text = strings.TrimSpace(text); text == "" {
		return nil, fmt.Errorf("%w: specify a host by its name, fingerprint or key", ErrBadRequest)
	}
	if err := checkText("host", text); err != nil {
		return nil, err
	}
	list = []Enrolment{}
	err = l.view(ctx, func(v *snapshot) error {
		found, err := v.resolveHosts(text)
		if err != nil {
			return err
		}
		for _, e := range found {
			view, err := v.enrolmentView(e)
			if err != nil {
				return err
			}
			list = append(list, view)
		}
		return nil
	})
	return list, err
}

// resolveHosts finds hosts by key, fingerprint or name, live hosts first. A match on a key
// or fingerprint excludes matches on the name, because a host can choose any name.
func (v *snapshot) resolveHosts(text string) (found []store.Enrolment, err error) {
	if key, err := wire.ParsePublicKey(text); err == nil {
		e, err := v.findEnrolment(key)
		if e == nil {
			return nil, err
		}
		return []store.Enrolment{*e}, nil
	}
	if fp, err := wire.ParseFingerprint(text); err == nil {
		if found, err = v.ByFingerprint(fp, MaxResolved); err != nil {
			return nil, err
		}
	}
	if len(found) == 0 && wire.ValidHostName(text) {
		live, liveErr := v.LiveByName(text, MaxResolved)
		past, pastErr := v.revokedByName(text)
		found, err = slices.Concat(live, past), cmp.Or(liveErr, pastErr)
	}
	slices.SortStableFunc(found, func(a, b store.Enrolment) int { return cmp.Compare(revokedRank(a), revokedRank(b)) })
	return found[:min(len(found), MaxResolved)], err
}

func revokedRank(e store.Enrolment) int {
	if e.Live() {
		return 0
	}
	return 1
}

// revokedByName returns the revoked hosts with the given name. It relies on Enrolments
// listing hosts by name.
func (v *snapshot) revokedByName(name string) (past []store.Enrolment, err error) {
	name = wire.FoldName(name)
	examined := 0
	err = v.Enrolments(&store.Enrolment{Name: name}, func(e store.Enrolment) bool {
		examined++
		if wire.FoldName(e.Name) != name {
			return false
		}
		if !e.Live() {
			past = append(past, e)
		}
		return len(past) < MaxResolved && examined < MaxLook
	})
	return past, err
}
