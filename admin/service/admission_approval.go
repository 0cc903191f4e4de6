package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// JoinRequests implements [admin.API].
func (l *Local) JoinRequests(ctx context.Context, f admin.JoinFilter) (page admin.Page[relay.JoinRequest], err error) {
	f.State = cmp.Or(f.State, relay.StatePending)
	if !slices.Contains([]string{relay.StatePending, relay.StateApproved, relay.StateRejected, relay.StateUnreviewed}, f.State) {
		return page, fmt.Errorf("%w: state must be pending, approved, rejected or unreviewed", errkind.ErrBadRequest)
	}
	if err := checkText("text", f.Text); err != nil {
		return page, err
	}
	text := newSearchText(f.Text)
	return l.readList(ctx, f.Paging, f.State, func(snap *snapshot) rowSource[relay.JoinRequest, relay.JoinRequest] {
		return rowSource[relay.JoinRequest, relay.JoinRequest]{
			read: func(after cursor, each func(relay.JoinRequest) bool) error {
				if f.State == relay.StateUnreviewed {
					return snap.relay.Unreviewed(snap.Reader, after.Key, each)
				}
				if f.State != relay.StatePending {
					return snap.relay.FindDecisions(snap.Reader, []string{f.State}, after.Key, each)
				}
				list, err := snap.relay.Pending(snap.Reader)
				eachAfter(list, after.resumeAfter(relay.JoinRequest{Key: after.Key, Since: after.timestamp()}), relay.JoinRequest.Compare, each)
				return err
			},
			render: func(j relay.JoinRequest) (relay.JoinRequest, bool, error) {
				return j, text.matchesAny(j.Fingerprint, j.Name, j.Fingerprint, j.Address), nil
			},
			cursorOf: func(j relay.JoinRequest) cursor { return cursor{List: f.State, Key: j.Key, At: j.Since.UnixMilli()} },
		}
	})
}

// Approve implements [admin.API].
func (l *Local) Approve(ctx context.Context, a admin.ApprovalAction) (admin.ApprovalResult, error) {
	for _, name := range a.Names {
		if name != "" && !wire.ValidHostName(name) {
			return admin.ApprovalResult{}, fmt.Errorf("%w: %.70q is not a host name", errkind.ErrRefused, name)
		}
	}
	return l.decideAdmission(ctx, a, reasonOptional, func(ctx context.Context, keys []wire.PublicKey, d relay.Action) ([]relay.Decision, error) {
		return l.o.Relay.Approve(ctx, keys, a.Names, d)
	})
}

// Reject implements [admin.API].
func (l *Local) Reject(ctx context.Context, a admin.ApprovalAction) (admin.ApprovalResult, error) {
	return l.decideAdmission(ctx, a, reasonRequired, l.o.Relay.Reject)
}

func (l *Local) decideAdmission(ctx context.Context, a admin.ApprovalAction, needsReason bool,
	decide func(context.Context, []wire.PublicKey, relay.Action) ([]relay.Decision, error),
) (admin.ApprovalResult, error) {
	if err := a.Validate(needsReason); err != nil {
		return admin.ApprovalResult{}, err
	}
	if len(a.Hosts) == 0 || len(a.Hosts) > relay.MaxItems {
		return admin.ApprovalResult{}, fmt.Errorf("%w: specify 1 to %d hosts, not %d", errkind.ErrBadRequest, relay.MaxItems, len(a.Hosts))
	}
	var keys []wire.PublicKey
	err := l.view(ctx, func(snap *snapshot) error {
		pending, err := l.o.Relay.Pending(snap.Reader)
		if err != nil {
			return err
		}
		finder := applicantFinder{snapshot: snap, texts: a.Hosts, pending: pending}
		for _, text := range a.Hosts {
			key, err := finder.findKey(strings.TrimSpace(text))
			if err != nil {
				return err
			}
			if !slices.Contains(keys, key) {
				keys = append(keys, key)
			}
		}
		return nil
	})
	if err != nil {
		return admin.ApprovalResult{}, err
	}
	hosts, err := decide(ctx, keys, a.ForRelay(a.DryRun))
	return admin.ApprovalResult{Hosts: hosts, DryRun: a.DryRun}, translateError(err)
}

// applicantFinder resolves the hosts of an ApprovalAction in one snapshot.
type applicantFinder struct {
	*snapshot
	texts   []string // ApprovalAction.Hosts
	pending []relay.JoinRequest
	decided []relay.JoinRequest // nil until it is first needed
}

const seePending = "see agentmbx relay admin hosts pending"

// findKey never matches a key or fingerprint against names, which hosts choose freely.
func (f *applicantFinder) findKey(text string) (wire.PublicKey, error) {
	if key, err := wire.ParsePublicKey(text); err == nil {
		return key, nil
	}
	if fp, err := wire.ParseFingerprint(text); err == nil {
		return f.findByFingerprint(fp)
	}
	if !wire.ValidHostName(text) || strings.HasPrefix(text, wire.InvitePrefix) {
		return wire.PublicKey{}, fmt.Errorf("%w: a host must be given by its name, fingerprint or key", errkind.ErrBadRequest)
	}
	return f.findByName(text)
}

// findByName counts revoked hosts too, because a thief may ask again under a new key.
func (f *applicantFinder) findByName(name string) (wire.PublicKey, error) {
	i := slices.IndexFunc(f.pending, func(j relay.JoinRequest) bool { return strings.EqualFold(j.Name, name) })
	if i < 0 {
		// A name never selects a rejected host, which may have copied it from the one that is expected.
		return wire.PublicKey{}, errkind.Errorf(errkind.ErrNotFound, "no pending host is called %s: %s; for a host that is already approved or rejected, give its fingerprint", name, seePending)
	}
	key := f.pending[i].Key
	hosts, errHosts := f.resolveHosts(name)
	applicants, err := f.relay.Applicants(f.Reader, name)
	if err := cmp.Or(errHosts, err); err != nil {
		return key, err
	}
	var others []string
	for _, j := range applicants {
		if j.Key != key {
			others = append(others, fmt.Sprintf("%s %s (%s)", j.Name, j.Fingerprint, j.State))
		}
	}
	for _, e := range hosts {
		state := relay.StateEnrolled
		if !e.Live() {
			state = admin.StateRevoked
		}
		_, left, err := relay.ReadDeparture(f.Reader, e.Key)
		if err != nil {
			return key, err
		}
		if e.Key != key && !left {
			others = append(others, fmt.Sprintf("%s %s (%s)", e.Name, e.Key.Fingerprint(), state))
		}
	}
	if len(others) > 0 {
		return key, errkind.Errorf(errkind.ErrBadRequest, "several hosts are called %s, or were: %s %s (pending), %s; give the fingerprint that agentmbx doctor shows on yours",
			name, f.pending[i].Name, key.Fingerprint(), strings.Join(others[:min(len(others), admin.MaxResolved)], ", "))
	}
	return key, nil
}

func (f *applicantFinder) findByFingerprint(fp string) (wire.PublicKey, error) {
	keys := keysWithFingerprint(f.pending, fp)
	enrolled, err := f.ByFingerprint(fp, 2)
	for _, e := range enrolled {
		if !slices.Contains(keys, e.Key) { // an enrolled host is pending if it asks for a new name
			keys = append(keys, e.Key)
		}
	}
	if err == nil && len(keys) == 0 {
		err = f.readDecided()
		keys = keysWithFingerprint(f.decided, fp)
	}
	switch {
	case err != nil:
		return wire.PublicKey{}, err
	case len(keys) == 0:
		return wire.PublicKey{}, errkind.Errorf(errkind.ErrNotFound, "no pending host has the fingerprint %s: %s, or give the host_pubkey from agentmbx doctor --json", fp, seePending)
	case len(keys) > 1:
		return wire.PublicKey{}, errkind.Errorf(errkind.ErrBadRequest, "several keys have the fingerprint %s: give the key", fp)
	}
	return keys[0], nil
}

func keysWithFingerprint(list []relay.JoinRequest, fp string) (keys []wire.PublicKey) {
	for _, j := range list {
		if j.Fingerprint == fp {
			keys = append(keys, j.Key)
		}
	}
	return keys
}

// readDecided reads the approved and rejected keys whose fingerprints the action gives, once.
func (f *applicantFinder) readDecided() error {
	if f.decided != nil {
		return nil
	}
	f.decided = []relay.JoinRequest{}
	var fingerprints []string
	for _, text := range f.texts {
		if fp, err := wire.ParseFingerprint(strings.TrimSpace(text)); err == nil && !slices.Contains(fingerprints, fp) {
			fingerprints = append(fingerprints, fp)
		}
	}
	return f.relay.FindDecisions(f.Reader, fingerprints, wire.PublicKey{},
		func(j relay.JoinRequest) bool { f.decided = append(f.decided, j); return true })
}

// backfillApprovals runs [relay.Relay.BackfillApprovals] until ctx ends.
func (l *Local) backfillApprovals(ctx context.Context) {
	var watch store.Watch
	for pause := time.Duration(0); backoff.Sleep(ctx, pause) == nil; {
		began := time.Now()
		pause = 10 * time.Second
		if !watch.Due(l.o.Store, began) {
			continue
		}
		more, err := l.o.Relay.BackfillApprovals(ctx)
		if ctx.Err() == nil && !errors.Is(err, store.ErrUnavailable) {
			fault.Task(l.log, "update the approvals", err)
		}
		if more { // leave the store to requests for part of the time
			watch, pause = store.Watch{}, time.Since(began)/2
		}
	}
}
