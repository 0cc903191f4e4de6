package host

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// After a restore or a change of relay, a host does not know which of its rotations the relay has.
// Unless the relay knows the current key, the host searches back from the newest rotation for the
// last key that it does know, and sends the rotations from there. It assumes that the relay has
// the earlier ones, and confirms that with a lookup once it is enrolled.

// sentRotations is the result of sendRotations.
type sentRotations struct {
	accepted    bool             // the relay applied at least one
	unexplained []hostdb.LostKey // the old keys of those that got a 404 without a reason
}

// sendRotations sends the relay the rotations that it lacks. keyKnown is set if the relay has just
// accepted a request signed with the current key.
func (s *session) sendRotations(ctx context.Context, keyKnown bool) (sent sentRotations, err error) {
	if err := s.sendUnsentRotations(ctx, &sent); err != nil {
		return sent, err
	}
	unchecked, err := s.db.Load(ctx, hostdb.UncheckedRotations, s.url)
	if err != nil || len(unchecked) == 0 {
		return sent, err
	}
	if !keyKnown {
		if keyKnown, err = s.isKeyKnown(ctx); err != nil {
			return sent, err
		}
	}
	if keyKnown {
		return sent, s.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.AssumeRotations(t, s.url) })
	}
	for _, record := range slices.Backward(unchecked) {
		oldKeyKnown, err := s.sendRotation(ctx, record, &sent)
		if err != nil {
			return sent, err
		}
		if oldKeyKnown {
			return sent, s.sendUnsentRotations(ctx, &sent)
		}
	}
	return sent, nil
}

func (s *session) sendUnsentRotations(ctx context.Context, sent *sentRotations) error {
	records, err := s.db.ReadValue(ctx, hostdb.UnsentRotations)
	if err != nil {
		return err
	}
	for _, record := range records {
		if _, err := s.sendRotation(ctx, record, sent); err != nil {
			return err
		}
	}
	return nil
}

// isKeyKnown reports whether the relay has an enrolment of the current key. The relay's info
// omits one that is denied or whose session has expired.
func (s *session) isKeyKnown(ctx context.Context) (bool, error) {
	refusal, err := s.probeAccess(ctx)
	if refusal != nil {
		return refusal.Code == codeSessionExpired || refusal.Code == codeDenied, nil
	}
	return err == nil, err
}

// sendRotation sends one rotation, stores the outcome, and reports whether that shows that the relay
// knows the old key. A 404 is final, and its reason says whether the old key is lost.
func (s *session) sendRotation(ctx context.Context, record []byte, sent *sentRotations) (oldKeyKnown bool, err error) {
	r, err := wire.ParseRotation(record)
	if err != nil {
		return false, err
	}
	var saveOutcome func(*hostdb.Tx) error
	oldKeyKnown = true
	_, err = s.client.Rotate(ctx, record)
	status, responded := errors.AsType[*client.StatusError](err)
	switch {
	case err == nil:
		sent.accepted = true
		saveOutcome = func(t *hostdb.Tx) error {
			return errors.Join(s.finishRotation(t, r), hostdb.Audit(t, "relay.rotated", s.url))
		}
	case !responded:
		return false, s.translateError(err)
	case status.Code == "ROTATION_LIMIT":
		return false, &relayError{state: hostdb.RelayRotationLimit, detail: status.Error(), wait: rateLimitDelay(status), retry: client.CauseOf(status)}
	case s.refusesOldKey(status):
		lost := hostdb.LostKey{Key: r.OldPub, Next: r.NewPub, Loss: cmp.Or(lossByReason[status.ReasonCode], hostdb.LossUnexplained)}
		if status.ReasonCode == "" {
			sent.unexplained = append(sent.unexplained, lost)
		}
		oldKeyKnown = status.ReasonCode != "" && status.ReasonCode != wire.ReasonKeyUnknown
		saveOutcome = func(t *hostdb.Tx) error {
			if err := s.finishRotation(t, r); err != nil || lost.Loss == hostdb.LossUnexplained {
				return err
			}
			return s.recordLostKey(t, lost)
		}
	case status.Status == http.StatusConflict, status.Status == http.StatusBadRequest:
		s.transport.sessions.doubtInfo()
		saveOutcome = func(t *hostdb.Tx) error { return s.recordRefusedRotation(t, r, status) }
	default:
		return false, s.translateSetupError(err)
	}
	return oldKeyKnown, s.db.Write(ctx, func(t *hostdb.Tx) error {
		if oldKeyKnown {
			if err := hostdb.EndRotationSearch(t, s.url, r.NewPub); err != nil {
				return err
			}
		}
		return saveOutcome(t)
	})
}

// confirmRotations looks up the rotations that the relay is assumed to have, and sends those that it
// lacks. A restored store may have a former key live beside the current one, or another copy's rotation.
func (s *session) confirmRotations(ctx context.Context) error {
	records, err := s.db.ReadValue(ctx, hostdb.AssumedRotations)
	wholeChain := s.published.features.Rotations && len(records) > 0 && slices.EqualFunc(records, s.self.Keyring().Rotations, bytes.Equal)
	for err == nil && len(records) > 0 {
		n := len(records) // a relay without lookups cannot confirm them
		if s.published.features.Rotations {
			if n, err = s.countStoredRotations(ctx, records); err != nil { // not fatal: the next session repeats it
				s.log.Warn("cannot look up this host's key rotations", "relay", s.url, "err", err)
				s.transport.sessions.doubtInfo()
				return ctx.Err()
			}
		}
		if n == 0 {
			wholeChain = false
			_, err = s.sendRotation(ctx, records[0], new(sentRotations))
		} else {
			err = s.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.MarkRotationsStored(t, s.url, records[n-1]) })
		}
		records = records[max(n, 1):]
	}
	s.hasChain = wholeChain
	return err
}

// countStoredRotations returns how many records at the start of a chain one lookup finds at the relay.
func (s *session) countStoredRotations(ctx context.Context, records [][]byte) (n int, err error) {
	first, err := wire.ParseRotation(records[0])
	if err != nil {
		return 0, err
	}
	stored, _, err := s.client.Rotations(ctx, s.relayCaller(), []wire.PublicKey{first.OldPub})
	for n < min(len(stored), len(records)) && bytes.Equal(stored[n], records[n]) {
		n++
	}
	return n, err
}

// refusesOldKey reports whether status is the relay's own 404. A proxy's would leave the old
// key live. Only a relay without the rotations feature may omit the code.
func (s *session) refusesOldKey(status *client.StatusError) bool {
	if status.Status != http.StatusNotFound {
		return false
	}
	return status.Code == "NOT_ENROLLED" || !s.published.features.Rotations
}

// finishRotation marks r as sent, unless another process has done so. It resets the cursor,
// because items get new sequence numbers under the new key. That applies after a 404 too:
// an earlier request may have succeeded and its response been lost.
func (s *session) finishRotation(t *hostdb.Tx, r wire.Rotation) error {
	n, err := hostdb.MarkRotationSent(t, s.url, r.NewPub)
	if err != nil || n == 0 {
		return err
	}
	return hostdb.ResetCursor(t, s.url)
}

// recordRefusedRotation stores why the relay refused r, which is sent again in the next pass.
func (s *session) recordRefusedRotation(t *hostdb.Tx, r wire.Rotation, status *client.StatusError) error {
	n, err := hostdb.MarkRotationRefused(t, r.NewPub, status.Error())
	if err != nil || n == 0 {
		return err
	}
	return hostdb.Audit(t, "relay.rotation_refused", s.url+": "+status.Error())
}

// publishRotations uploads this host's rotation chain, so that peers can fetch it even from
// a relay that never knew the earlier keys.
func (s *session) publishRotations(ctx context.Context) error {
	records := s.self.Keyring().Rotations
	for s.published.features.Rotations && !s.hasChain && len(records) > 0 {
		err := s.client.PublishRotations(ctx, s.relayCaller(), records)
		switch status := statusOf(err); {
		case err == nil:
			return nil
		case status != http.StatusRequestEntityTooLarge && status != http.StatusBadRequest:
			return s.translateSetupError(err)
		}
		s.log.Warn("the relay rejected this host's key rotations: some peers may learn the new key only over the LAN", "relay", s.url, "records", len(records), "err", err)
		records = records[(len(records)+1)/2:] // most peers need only the newest
	}
	return nil
}
