package service

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const listDenials = "denials"

// Denials implements [admin.API].
func (l *Local) Denials(ctx context.Context, f admin.DenialFilter) (page admin.Page[admin.Denial], err error) {
	if f.HostFP, err = parseDenialSubject(f.HostFP, f.ClientID); err != nil {
		return page, err
	}
	return l.readList(ctx, f.Paging, listDenials, func(snap *snapshot) rowSource[store.Denial, admin.Denial] {
		return rowSource[store.Denial, admin.Denial]{
			read: func(after cursor, each func(store.Denial) bool) error {
				if !after.atStart() && after.N == 0 { // no ID is below 0, and the store would restart the list
					return nil
				}
				return snap.Denials(f.HostFP, after.N, each)
			},
			render: func(d store.Denial) (admin.Denial, bool, error) {
				view := snap.denialView(d)
				if f.ClientID != "" && f.ClientID != d.ClientID {
					return view, false, nil
				}
				return view, f.All || view.InForce, nil
			},
			cursorOf: func(d store.Denial) cursor { return cursor{List: listDenials, N: d.ID} },
		}
	})
}

// isInForce reports whether a denial has not yet expired.
func isInForce(d store.Denial, now time.Time) bool { return d.Until.IsZero() || d.Until.After(now) }

func (snap *snapshot) denialView(d store.Denial) admin.Denial {
	return newDenial(d, isInForce(d, snap.now))
}

func newDenial(d store.Denial, inForce bool) admin.Denial {
	return admin.Denial{ID: d.ID, HostFP: d.HostFP, ClientID: d.ClientID, Reason: d.Reason, Source: d.Source, AddedAt: d.AddedAt, Until: d.Until, InForce: inForce}
}

// activeDenial returns the newest denial in force that names the host, its credential or
// both. It returns nil if there is none.
func (snap *snapshot) activeDenial(fp, clientID string) (last *admin.Denial, err error) {
	// Most hosts are not denied, which a single read can establish.
	if _, err := snap.Denied(fp, clientID, snap.now); errors.Is(err, store.ErrNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	names := [][2]string{{fp, ""}}
	if clientID != "" {
		names = append(names, [2]string{fp, clientID}, [2]string{"", clientID})
	}
	for _, n := range names {
		examined := 0
		err := snap.DenialsNaming(n[0], n[1], func(d store.Denial) bool {
			newer := last == nil || d.ID > last.ID
			if newer && isInForce(d, snap.now) {
				view := snap.denialView(d)
				last = &view
				return false
			}
			examined++
			return newer && examined < admin.MaxExamined
		})
		if err != nil {
			return nil, err
		}
	}
	return last, nil
}

// Block implements [admin.API].
func (l *Local) Block(ctx context.Context, a admin.BlockAction) (r admin.HostResult, err error) {
	if err := validateHostAction(a.HostAction, reasonRequired); err != nil {
		return r, err
	}
	if err := l.checkUntil(a.Until, "block the host until you unblock it"); err != nil {
		return r, err
	}
	changed, err := l.o.Relay.Block(ctx, a.Key, a.Until, a.ForRelay(a.DryRun))
	if err != nil {
		return r, translateError(err)
	}
	return l.hostResult(ctx, a.HostAction, changed)
}

// Deny implements [admin.API].
func (l *Local) Deny(ctx context.Context, a admin.DenyAction) (r admin.DenyResult, err error) {
	if err := a.Validate(reasonRequired); err != nil {
		return r, err
	}
	if a.HostFP == "" && a.ClientID == "" {
		return r, fmt.Errorf("%w: a denial requires host_fp, client_id or both", errkind.ErrBadRequest)
	}
	if a.HostFP, err = parseDenialSubject(a.HostFP, a.ClientID); err != nil {
		return r, err
	}
	if err := l.checkUntil(a.Until, "keep the denial until you remove it"); err != nil {
		return r, err
	}
	d, changed, err := l.o.Relay.AddDenial(ctx, relay.DenialSpec{HostFP: a.HostFP, ClientID: a.ClientID, Until: a.Until}, a.ForRelay(a.DryRun))
	if err != nil {
		return r, translateError(err)
	}
	return admin.DenyResult{Denial: newDenial(d, true), Changed: changed, DryRun: a.DryRun}, nil
}

// Unblock implements [admin.API].
func (l *Local) Unblock(ctx context.Context, a admin.UnblockAction) (d admin.Denial, err error) {
	if err := a.Validate(reasonOptional); err != nil {
		return d, err
	}
	was, err := l.o.Relay.Unblock(ctx, relay.DenialRef{ID: a.ID, HostFP: a.HostFP, AddedAt: a.AddedAt}, a.ForRelay(a.DryRun))
	if err != nil {
		return d, translateError(translateNotFound(err, fmt.Errorf("%w: there is no denial %d: see agentmbx relay admin deny", errkind.ErrNotFound, a.ID)))
	}
	return newDenial(was, a.DryRun && isInForce(was, l.o.Now())), nil
}

// checkUntil requires until to be zero or in the future.
func (l *Local) checkUntil(until time.Time, orNone string) error {
	if until.IsZero() {
		return nil
	}
	if now := l.o.Now(); !until.After(now) || until.UnixMilli() > maxUnixMilli {
		return fmt.Errorf("%w: until must be in the future (it is now %s); omit it to %s", errkind.ErrBadRequest, wire.FormatTime(now), orNone)
	}
	return nil
}

// parseDenialSubject validates the fingerprint and the client ID of a denial, either of
// which may be empty. It returns the fingerprint in its canonical form.
func parseDenialSubject(fp, clientID string) (_ string, err error) {
	if clientID != "" && !relay.ValidClientID(clientID) {
		return "", fmt.Errorf("%w: client_id must be at most %d printable characters", errkind.ErrBadRequest, relay.MaxClientID)
	}
	if fp != "" {
		if fp, err = wire.ParseFingerprint(fp); err != nil {
			return "", fmt.Errorf("%w: host_fp: %w", errkind.ErrBadRequest, err)
		}
	}
	return fp, nil
}
