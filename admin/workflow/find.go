package workflow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Finder resolves a current or former name, fingerprint or key to one host. It returns
// errkind.ErrBadRequest if several match.
type Finder struct {
	Service admin.API
	// Applicants makes a name ambiguous if a pending or approved key has it too. Set it for a change.
	Applicants bool
	// Revoked makes a name ambiguous if a revoked host has it too.
	Revoked bool
	// AnyKey accepts a key that is not enrolled.
	AnyKey bool
	// Note, if not nil, is called with a message when the text is a former name or key.
	Note func(message string)
}

// Find returns the host that text names. If that host has not enrolled yet, the error says so.
func (f Finder) Find(ctx context.Context, text string) (admin.Enrolment, error) {
	h, err := f.findEnrolled(ctx, text)
	if !errors.Is(err, errkind.ErrNotFound) {
		return h, err
	}
	if key, bad := wire.ParsePublicKey(text); bad == nil && f.AnyKey {
		return admin.Enrolment{Host: admin.Host{Key: key, Fingerprint: key.Fingerprint()}}, nil
	}
	switch _, why := f.findApproved(ctx, text, err); {
	case errors.Is(why, errkind.ErrNotFound):
		return h, why
	case why != nil: // it would only have explained err
		return h, err
	}
	return h, errkind.Errorf(errkind.ErrNotFound, "%s is approved, but has not enrolled: revoke or reject it to keep it out", describe.Input(text))
}

// FindToDeny returns the host of a denial under its current key. A key or fingerprint need not
// be enrolled, because a host can be blocked before it enrols.
func (f Finder) FindToDeny(ctx context.Context, text string) (admin.Host, error) {
	f.Applicants = true
	h, err := f.findEnrolled(ctx, text)
	if fp := fingerprintOf(text); fp != "" && errors.Is(err, errkind.ErrNotFound) {
		return admin.Host{Fingerprint: fp}, nil
	}
	return cmp.Or(h.RotatedTo, h.Host), err
}

// FindToRevoke returns the host that text names, with the Key that a revocation must name to
// cover every key that text represents. That may be a former key, or that of a host which is
// forgotten or only approved. It may make a dry run of a.
func (f Finder) FindToRevoke(ctx context.Context, a admin.Action, text string) (admin.Enrolment, error) {
	f.Applicants = true
	h, err := f.findEnrolled(ctx, text)
	key, notKey := wire.ParsePublicKey(text)
	notFound := errors.Is(err, errkind.ErrNotFound)
	if notFound && notKey != nil {
		if key, err = f.findApproved(ctx, text, err); err != nil {
			return h, err
		}
	}
	switch {
	case notFound: // Resolve omits a host that is forgotten, or only approved
		plan, err := f.Service.Revoke(ctx, admin.HostAction{Action: a, Key: key, DryRun: true})
		return plan.Enrolment, err
	case notKey == nil && !slices.ContainsFunc(h.HistoryOrZero().Rotations, func(k admin.FormerKey) bool { return k.Key == key }):
		h.Key = key // the relay follows a published rotation only from its old key to its new one
	}
	return h, err
}

// hostLabel matches what describe.HostLabel returns, so that a table's cell can name a host.
var hostLabel = lazyregexp.New(`^\S+ \(([0-9a-f-]{19})\)$`)

func (f Finder) findEnrolled(ctx context.Context, text string) (h admin.Enrolment, err error) {
	if text = strings.TrimSpace(text); text == "" {
		return h, errkind.Errorf(errkind.ErrBadRequest, "the host is empty: give a name, a fingerprint or a key")
	}
	if label := hostLabel().FindStringSubmatch(text); label != nil {
		text = label[1]
	}
	found, err := f.Service.Resolve(ctx, text)
	if err != nil {
		return h, err
	}
	if len(found) == 0 {
		return h, errkind.Errorf(errkind.ErrNotFound, "no host matches %s: see agentmbx relay admin hosts", describe.Input(text))
	}
	fp := fingerprintOf(text)
	byName := fp == ""
	if live := slices.DeleteFunc(slices.Clone(found), admin.Enrolment.IsRevoked); byName && !f.Revoked && len(live) == 1 {
		found = live
	}
	h = found[0]
	var candidates []string
	for _, c := range found {
		candidates = append(candidates, fmt.Sprintf("%s %s %s (%s)", c.Name, c.Fingerprint, c.Key, describe.HostState(c)))
	}
	if f.Applicants && byName {
		for _, j := range h.HistoryOrZero().Namesakes {
			candidates = append(candidates, fmt.Sprintf("%s %s %s (%s)", j.Name, j.Fingerprint, j.Key, j.State))
		}
	}
	if len(candidates) > 1 {
		return admin.Enrolment{}, errkind.Errorf(errkind.ErrBadRequest, "%s matches several hosts: %s; use a fingerprint or key to choose one", describe.Input(text), strings.Join(candidates, ", "))
	}
	current := cmp.Or(h.RotatedTo, h.Host)
	if f.Note != nil && fp != current.Fingerprint && !strings.EqualFold(text, current.Name) {
		f.Note(fmt.Sprintf("%s is a former name or key of the host that is now %s", describe.Input(text), describe.HostLabel(current)))
	}
	return h, nil
}

// findApproved looks up a name or a fingerprint among the keys that are approved but have not
// enrolled. The error says so if the host is still pending, and is notFound if it is unknown.
func (f Finder) findApproved(ctx context.Context, text string, notFound error) (key wire.PublicKey, err error) {
	fp := fingerprintOf(text)
	var found []relay.JoinRequest
	for _, state := range []string{relay.StatePending, relay.StateApproved} {
		list, err := listAll(func(p admin.Paging) (admin.Page[relay.JoinRequest], error) {
			return f.Service.JoinRequests(ctx, admin.JoinFilter{Paging: p, State: state, Text: cmp.Or(fp, text)})
		})
		if err != nil {
			return key, err
		}
		found = append(found, list...)
	}
	found = slices.DeleteFunc(found, func(j relay.JoinRequest) bool { return !strings.EqualFold(j.Name, text) && j.Fingerprint != fp })
	switch {
	case len(found) == 0:
		return key, notFound
	case found[len(found)-1].State == relay.StatePending:
		return key, errkind.Errorf(errkind.ErrNotFound, "%s is waiting for approval and has not enrolled: see agentmbx relay admin hosts pending, or refuse it with hosts reject", describe.Input(text))
	case slices.ContainsFunc(found, func(j relay.JoinRequest) bool { return j.Key != found[0].Key }):
		return key, errkind.Errorf(errkind.ErrBadRequest, "%s matches several hosts: use a fingerprint from agentmbx relay admin hosts pending --state approved", describe.Input(text))
	}
	return found[0].Key, nil
}

// fingerprintOf returns the fingerprint of a key or a fingerprint, and otherwise "".
func fingerprintOf(text string) string {
	if key, err := wire.ParsePublicKey(text); err == nil {
		return key.Fingerprint()
	}
	fp, _ := wire.ParseFingerprint(text) // "" on failure
	return fp
}
