package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// validate checks the actor and the reason. Actions that restrict a host or its mail
// require a reason.
func (a Action) validate(needsReason bool) error {
	switch {
	case strings.TrimSpace(a.Actor) == "" || len(a.Actor) > 200 || len(a.Reason) > 1000 || !utf8.ValidString(a.Actor+a.Reason):
		return fmt.Errorf("%w: the actor must be 1 to 200 bytes and the reason at most 1000 bytes of UTF-8", ErrBadRequest)
	case strings.ContainsFunc(a.Actor+a.Reason, isControlChar):
		return fmt.Errorf("%w: the actor and the reason must each be one line, without control characters", ErrBadRequest)
	case needsReason && strings.TrimSpace(a.Reason) == "":
		return fmt.Errorf("%w: this action requires a reason", ErrBadRequest)
	}
	return nil
}

// Arguments of Action.validate.
const (
	reasonOptional = false
	reasonRequired = true
)

// isControlChar reports whether r could change how the relay log or an alert is displayed.
// That covers control characters, line separators and bidirectional marks.
func isControlChar(r rune) bool {
	return unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control)
}

func (a Action) toRelayAction(dry bool) relay.Deed {
	return relay.Deed{Actor: a.Actor, Reason: a.Reason, Dry: dry}
}

// translateError maps a relay error to one of this package's error kinds, keeping its text.
func translateError(err error) error {
	var refusal *relay.Error
	switch {
	case errors.Is(err, relay.ErrBadDeed): // a Client returns it as ErrBadRequest
		return &kindError{errors.Join(ErrBadRequest, err), err.Error()}
	case err == nil || Kind(err) != "":
		return err
	case errors.Is(err, store.ErrNotFound):
		return &kindError{ErrNotFound, err.Error()}
	case !errors.As(err, &refusal):
		return err
	}
	switch refusal.Kind {
	case relay.BadRequest:
		return &kindError{ErrBadRequest, err.Error()}
	case relay.Unauthorized, relay.Forbidden, relay.Conflict, relay.TooMany:
		return &kindError{ErrRefused, err.Error()}
	case relay.NotFound:
		return &kindError{ErrNotFound, err.Error()}
	}
	return err // a temporary failure, not a refusal
}

// translateNotFound returns notFound if err is store.ErrNotFound, and otherwise err.
func translateNotFound(err, notFound error) error {
	if errors.Is(err, store.ErrNotFound) {
		return notFound
	}
	return err
}

// Hold implements [Service].
func (l *Local) Hold(ctx context.Context, a ItemAction) (ItemResult, error) {
	return a.applyToItems(ctx, reasonRequired, l.o.Relay.Hold)
}

// Release implements [Service].
func (l *Local) Release(ctx context.Context, a ItemAction) (ItemResult, error) {
	return a.applyToItems(ctx, reasonOptional, l.o.Relay.Release)
}

// Discard implements [Service].
func (l *Local) Discard(ctx context.Context, a ItemAction) (ItemResult, error) {
	return a.applyToItems(ctx, reasonRequired, l.o.Relay.Discard)
}

// applyToItems validates the action, calls apply on its items and counts the outcomes. The
// relay validates the items themselves.
func (a ItemAction) applyToItems(ctx context.Context, needsReason bool, apply func(context.Context, []relay.ItemRef, relay.Deed) ([]relay.Outcome, error)) (r ItemResult, err error) {
	if err := a.validate(needsReason); err != nil {
		return r, err
	}
	list, err := apply(ctx, a.Items, a.toRelayAction(a.DryRun))
	if err != nil {
		return r, translateError(err)
	}
	r = ItemResult{Outcomes: list, DryRun: a.DryRun}
	for _, o := range list {
		switch {
		case o.Done:
			r.Done++
		case o.Problem == relay.ProblemLater:
			r.Later++
		default:
			r.Failed++
		}
	}
	return r, nil
}

// Dismiss implements [Service].
func (l *Local) Dismiss(ctx context.Context, a DismissAction) (r DismissResult, err error) {
	if err := a.validate(reasonOptional); err != nil {
		return r, err
	}
	n, err := l.o.Relay.Dismiss(ctx, a.IDs, a.toRelayAction(a.DryRun))
	if err != nil {
		return r, translateError(err)
	}
	return DismissResult{Dismissed: n, DryRun: a.DryRun}, nil
}

// Block implements [Service].
func (l *Local) Block(ctx context.Context, a BlockAction) (r HostResult, err error) {
	if err := cmp.Or(a.validate(reasonRequired), checkKey("key", a.Key)); err != nil {
		return r, err
	}
	if err := l.checkUntil(a.Until, "block the host until you unblock it"); err != nil {
		return r, err
	}
	changed, err := l.o.Relay.Block(ctx, a.Key, a.Until, a.toRelayAction(a.DryRun))
	if err != nil {
		return r, translateError(err)
	}
	return l.hostResult(ctx, a.HostAction, changed)
}

// Deny implements [Service].
func (l *Local) Deny(ctx context.Context, a DenyAction) (r DenyResult, err error) {
	if err := a.validate(reasonRequired); err != nil {
		return r, err
	}
	if a.HostFP == "" && a.ClientID == "" {
		return r, fmt.Errorf("%w: a denial requires host_fp, client_id or both", ErrBadRequest)
	}
	if a.HostFP, err = parseDenialSubject(a.HostFP, a.ClientID); err != nil {
		return r, err
	}
	if err := l.checkUntil(a.Until, "keep the denial until you remove it"); err != nil {
		return r, err
	}
	d, changed, err := l.o.Relay.AddDenial(ctx, relay.DenialSpec{HostFP: a.HostFP, ClientID: a.ClientID, Until: a.Until}, a.toRelayAction(a.DryRun))
	if err != nil {
		return r, translateError(err)
	}
	return DenyResult{Denial: newDenial(d, true), Changed: changed, DryRun: a.DryRun}, nil
}

// checkUntil requires until to be zero or in the future.
func (l *Local) checkUntil(until time.Time, orNone string) error {
	if now := l.o.Now(); !until.IsZero() && (!until.After(now) || until.UnixMilli() > maxUnixMilli) {
		return fmt.Errorf("%w: until must be in the future (it is now %s); omit it to %s", ErrBadRequest, wire.FormatTime(now), orNone)
	}
	return nil
}

// parseDenialSubject validates the fingerprint and the client ID of a denial, either of
// which may be empty. It returns the fingerprint in its canonical form.
func parseDenialSubject(fp, clientID string) (_ string, err error) {
	if clientID != "" && !relay.ValidClientID(clientID) {
		return "", fmt.Errorf("%w: client_id must be at most %d printable characters", ErrBadRequest, relay.MaxClientID)
	}
	if fp != "" {
		if fp, err = wire.ParseFingerprint(fp); err != nil {
			return "", fmt.Errorf("%w: host_fp: %w", ErrBadRequest, err)
		}
	}
	return fp, nil
}

// hostResult returns the details of a host after an action on it. The action has already
// committed, so hostResult ignores cancellation, and if the read fails it returns just the
// key. Only a dry run returns the read error.
func (l *Local) hostResult(ctx context.Context, a HostAction, changed bool) (r HostResult, err error) {
	r = HostResult{Changed: changed, DryRun: a.DryRun}
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer stop()
	err = l.view(ctx, func(v *snapshot) error {
		h, errHost := v.currentHost(a.Key)
		e, errEnrolment := v.findEnrolment(h.Key)
		if err := cmp.Or(errHost, errEnrolment); err != nil {
			return err
		}
		r.Enrolment, err = v.detailedView(*cmp.Or(e, &store.Enrolment{Key: h.Key}))
		return err
	})
	if err != nil && !a.DryRun {
		l.log.Warn("the action succeeded, but the host's details cannot be read", "host", a.Key.Fingerprint(), "err", err)
		r.Enrolment, err = Enrolment{Host: newHost(a.Key, nil)}, nil
	}
	return r, err
}

// Unblock implements [Service].
func (l *Local) Unblock(ctx context.Context, a UnblockAction) (d Denial, err error) {
	if err := a.validate(reasonOptional); err != nil {
		return d, err
	}
	was, err := l.o.Relay.Unblock(ctx, relay.DenialRef{ID: a.ID, HostFP: a.HostFP, AddedAt: a.AddedAt}, a.toRelayAction(a.DryRun))
	if err != nil {
		return d, translateError(translateNotFound(err, fmt.Errorf("%w: there is no denial %d: see agentmbx relay admin deny", ErrNotFound, a.ID)))
	}
	return newDenial(was, a.DryRun && (was.Until.IsZero() || was.Until.After(l.o.Now()))), nil
}
