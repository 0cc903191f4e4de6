package host

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Rotated is the result of RotateKey.
type Rotated struct {
	Fingerprint string `json:"fingerprint"`
	Resumed     bool   `json:"resumed"` // the call completed an interrupted rotation
	Peers       int    `json:"peers"`   // peers that have yet to learn the new key

	// Warning is set if the relay may be unable to pass the new key on to peers at once.
	Warning string `json:"warning,omitempty"`
}

// RotateKey replaces this host's keys. The old encryption keys are kept to decrypt mail
// that was sealed for them. Peers and the relay learn the new key from a record signed by
// both the old and the new key. If a crash interrupts the call, the next call completes it.
// It does not contact the relay: see [Host.ConfirmRotation].
func (h *Host) RotateKey(ctx context.Context) (Rotated, error) {
	h.tickMu.Lock()
	defer h.tickMu.Unlock()
	// Lock out other processes. Two concurrent rotations would start from the same key, and
	// peers could follow the one whose new key was overwritten.
	lock, err := hostdir.NewLock(h.opts.Home, hostdir.KeysLockFile)
	if err != nil {
		return Rotated{}, err
	}
	if _, err := lock.TryLockContext(ctx, 50*time.Millisecond); err != nil {
		return Rotated{}, err
	}
	defer lock.Unlock()
	k, resumed, err := hostdir.RotateKeys(h.opts.Home, h.Name(), h.now(), h.crashPoint)
	if err != nil {
		return Rotated{}, err
	}
	h.crashPoint("rotate:renamed")
	// A key that was lost stays lost. This precedes the reload, after which it is not current.
	err = h.updateLostKeys(ctx, func(t *tx, l hostdb.LostKey) error {
		l.Next = cmp.Or(l.Next, k.Key.Public())
		return l.Save(t)
	})
	if err != nil {
		return Rotated{}, err
	}
	if err := h.reloadFiles(ctx); err != nil {
		return Rotated{}, err
	}
	out := Rotated{Fingerprint: k.Key.Public().Fingerprint(), Resumed: resumed}
	err = h.db.Read(ctx, func(t *tx) error {
		pub := k.Key.Public()
		_, err := t.Get("SELECT count(*) FROM rotation_peers WHERE new_key = ?", []any{pub[:]}, &out.Peers)
		if err == nil {
			out.Warning, err = rotationWarning(t, h.relayURL())
		}
		return err
	})
	h.requestTick()
	return out, err
}

// ConfirmRotation sends this host's rotations to the relay now, if one is set. It returns an
// error that matches [ErrIdentityLost] if this home has lost a key. If the relay is unavailable
// or refuses for another reason, it returns a warning, and a later tick tries again.
func (h *Host) ConfirmRotation(ctx context.Context) (warning string, err error) {
	h.tickMu.Lock()
	defer h.tickMu.Unlock()
	_, failure := h.relay.connectNow(ctx)
	if err := h.checkIdentity(ctx); err != nil || errors.Is(failure, ErrNoRelay) {
		return "", err
	}
	if failure != nil && !errors.Is(failure, ErrRelayUnusable) && !errors.Is(failure, ErrNotEnrolled) {
		return "", fmt.Errorf("sending it to the relay was interrupted: %w", failure)
	}
	refusals, err := hostdb.ReadValue(ctx, h.db, func(t *tx) ([]string, error) {
		return hostdb.Column[string](t, "SELECT refused FROM rotations WHERE relay <> ? ORDER BY at", h.relayURL())
	})
	if err != nil || len(refusals) == 0 {
		return "", err
	}
	cause := refusals[0]
	if cause == "" && failure != nil {
		cause = failure.Error()
	}
	return "the relay has not accepted the new key yet (" + cause + "), so copies of the old key may still work: run agentmbx doctor after the daemon's next sync", nil
}

func rotationWarning(t *tx, url string) (string, error) {
	l, err := hostdb.LoadLink(t, url)
	if l.IsOlderRelay() {
		return "the relay is too old to pass on the new key: mail with each peer waits until you share a LAN once or the relay is upgraded", err
	}
	if err != nil || l.RotationsPerDay <= 0 {
		return "", err
	}
	var n int64
	if _, err := t.Get("SELECT count(*) FROM rotations WHERE at > ?", []any{t.Now - (24 * time.Hour).Milliseconds()}, &n); err != nil || n < l.RotationsPerDay {
		return "", err
	}
	return fmt.Sprintf("this is rotation %d in 24 hours, and the relay allows %d: past the limit, mail over the relay waits until it accepts the new key", n, l.RotationsPerDay), nil
}

// queueRotations queues the rotations that are in keys.json but not in the database. After
// a crash between the two writes, the next start catches up.
func (h *Host) queueRotations(ctx context.Context) error {
	keyring := h.self.Keyring()
	for _, record := range keyring.Rotations {
		r, err := wire.ParseRotation(record)
		if err != nil {
			return err
		}
		known, err := hostdb.ReadValue(ctx, h.db, func(t *tx) (bool, error) { return hostdb.HasRotation(t, r.NewPub) })
		if err != nil {
			return err
		}
		if known {
			continue
		}
		// rotate-key may have been killed before it synced the folder. Do not announce a key
		// that a power cut could still lose.
		if err := homefile.SyncDir(h.opts.Home); err != nil {
			return err
		}
		err = h.db.Write(ctx, func(t *tx) error {
			// Keep the rotations in order even if the clock went back between them.
			n, err := t.ExecCount(`INSERT INTO rotations (new_key, at, record) VALUES (?, max(?, (SELECT coalesce(max(at), 0) + 1 FROM rotations)), ?)
				ON CONFLICT DO NOTHING`, r.NewPub[:], r.IAT.UnixMilli(), record)
			if err != nil || n == 0 {
				return err
			}
			if err := dropAbandonedRotations(t, keyring); err != nil {
				return err
			}
			if err := t.Exec("INSERT INTO rotation_peers (fold, new_key, next_at) SELECT fold, ?, ? FROM peers", r.NewPub[:], t.Now); err != nil {
				return err
			}
			return hostdb.Audit(t, "keys.rotated", r.OldPub.Fingerprint()+" to "+r.NewPub.Fingerprint())
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// dropAbandonedRotations deletes the rotations to keys that the home no longer has, because
// keys.json was replaced with that of another copy. No peer or relay may follow them.
func dropAbandonedRotations(t *tx, keyring *hostdir.Keyring) error {
	queued, err := hostdb.Column[[]byte](t, "SELECT record FROM rotations")
	if err != nil {
		return err
	}
	for _, record := range queued {
		if slices.ContainsFunc(keyring.Rotations, func(own []byte) bool { return bytes.Equal(own, record) }) {
			continue
		}
		err := t.ExecAll([]string{
			"DELETE FROM rotation_peers WHERE new_key IN (SELECT new_key FROM rotations WHERE record = ?)",
			"DELETE FROM rotations WHERE record = ?",
		}, record)
		if err != nil {
			return err
		}
	}
	return nil
}

// sentRotations is the result of sendRotations.
type sentRotations struct {
	accepted    bool             // the relay applied at least one
	unexplained []hostdb.LostKey // the old keys of those that got a 404 without a reason
}

// sendRotations sends the relay the rotations that it has not accepted yet. A 404 is final,
// so such a rotation is not sent again. Its reason says whether the old key is lost.
func (s *session) sendRotations(ctx context.Context) (sent sentRotations, err error) {
	records, err := hostdb.ReadValue(ctx, s.db, func(t *tx) ([][]byte, error) {
		return hostdb.Column[[]byte](t, "SELECT record FROM rotations WHERE relay <> ? ORDER BY at, new_key", s.url)
	})
	if err != nil {
		return sent, err
	}
	for _, record := range records {
		r, err := wire.ParseRotation(record)
		if err != nil {
			return sent, err
		}
		_, callErr := s.client.Rotate(ctx, record)
		status, responded := errors.AsType[*relayclient.StatusError](callErr)
		switch {
		case callErr == nil:
			sent.accepted = true
			err = s.db.Write(ctx, func(t *tx) error {
				if err := s.finishRotation(t, r); err != nil {
					return err
				}
				return hostdb.Audit(t, "relay.rotated", s.url)
			})
		case !responded:
			err = s.translateError(callErr)
		case status.Code == "ROTATION_LIMIT":
			err = &relayError{state: hostdb.RelayRotationLimit, detail: status.Error(), wait: time.Minute}
		case s.refusesOldKey(status):
			lost := hostdb.LostKey{Key: r.OldPub, Next: r.NewPub, Loss: cmp.Or(lossByReason[status.ReasonCode], hostdb.LossUnexplained)}
			if status.ReasonCode == "" {
				sent.unexplained = append(sent.unexplained, lost)
			}
			err = s.db.Write(ctx, func(t *tx) error {
				if err := s.finishRotation(t, r); err != nil || lost.Loss == hostdb.LossUnexplained {
					return err
				}
				return s.recordLostKey(t, lost)
			})
		case status.Status == http.StatusConflict, status.Status == http.StatusBadRequest:
			err = s.recordRefusedRotation(ctx, r, status)
		default:
			err = s.translateError(callErr)
		}
		if err != nil {
			return sent, err
		}
	}
	return sent, nil
}

// refusesOldKey reports whether status is the relay's own 404. A proxy's would leave the old
// key live. Only a relay without the rotations feature may omit the code.
func (s *session) refusesOldKey(status *relayclient.StatusError) bool {
	if status.Status != http.StatusNotFound {
		return false
	}
	return status.Code == "NOT_ENROLLED" || !s.features.Rotations
}

// finishRotation marks r as sent, unless another process has done so. It resets the cursor,
// because items get new sequence numbers under the new key. That applies after a 404 too:
// an earlier request may have succeeded and its response been lost.
func (s *session) finishRotation(t *tx, r wire.Rotation) error {
	n, err := t.ExecCount("UPDATE rotations SET relay = ?1, refused = '' WHERE new_key = ?2 AND relay <> ?1", s.url, r.NewPub[:])
	if err != nil || n == 0 {
		return err
	}
	return t.Exec("UPDATE relays SET position = 0, acked = 0 WHERE url = ?", s.url)
}

// recordRefusedRotation stores why the relay refused r, which is sent again in the next pass.
func (s *session) recordRefusedRotation(ctx context.Context, r wire.Rotation, status *relayclient.StatusError) error {
	return s.db.Write(ctx, func(t *tx) error {
		n, err := t.ExecCount("UPDATE rotations SET refused = ?1 WHERE new_key = ?2 AND refused <> ?1", status.Error(), r.NewPub[:])
		if err != nil || n == 0 {
			return err
		}
		return hostdb.Audit(t, "relay.rotation_refused", s.url+": "+status.Error())
	})
}

// publishRotations uploads this host's rotation chain, so that peers can fetch it even from
// a relay that never knew the earlier keys.
func (s *session) publishRotations(ctx context.Context) error {
	records := s.self.Keyring().Rotations
	for s.features.Rotations && len(records) > 0 {
		err := s.client.PublishRotations(ctx, s.relayCaller(), records)
		switch status := statusOf(err); {
		case err == nil:
			return nil
		case status != http.StatusRequestEntityTooLarge && status != http.StatusBadRequest:
			return s.translateError(err)
		}
		s.log.Warn("the relay rejected this host's key rotations: some peers may learn the new key only over the LAN", "relay", s.url, "records", len(records), "err", err)
		records = records[(len(records)+1)/2:] // most peers need only the newest
	}
	return nil
}

// rotationDue is the SQL condition for a due row of rotation_peers. ?1 is the current time.
var rotationDue = fmt.Sprintf("(next_at <= ?1 OR next_at > ?1 + %d)", hostdb.MaxBackoff.Milliseconds())

// dueRotations returns the peers to which a rotation should be announced now.
func (lt *lanTransport) dueRotations(t *tx) ([]string, error) {
	if lt.off.Load() {
		return nil, nil
	}
	return hostdb.Column[string](t, "SELECT DISTINCT fold FROM rotation_peers WHERE "+rotationDue, t.Now)
}

func (lt *lanTransport) announceTo(ctx context.Context, hostID string) error {
	var p *hostdb.Peer
	var keys, records [][]byte
	attempts := 0
	err := lt.db.Read(ctx, func(t *tx) (err error) {
		if p, err = hostdb.FindPeer(t, hostID); err != nil {
			return err
		}
		return t.Each(`SELECT r.new_key, r.record, q.attempts FROM rotation_peers q JOIN rotations r ON r.new_key = q.new_key
			WHERE q.fold = ? ORDER BY r.at, r.new_key`, []any{hostID}, func(scan func(...any) error) error {
			var k, r []byte
			err := scan(&k, &r, &attempts)
			keys, records = append(keys, k), append(records, r)
			return err
		})
	})
	if err != nil || p == nil || len(records) == 0 {
		return err
	}
	var results []string
	for chunk := range slices.Chunk(records, lan.MaxRotations) {
		if p.Addr == "" {
			break
		}
		got, err := lt.client.Rotate(ctx, p.Addr, chunk)
		results = append(results, got...)
		if err != nil || len(got) != len(chunk) {
			break
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return lt.db.Write(ctx, func(t *tx) error {
		for i, k := range keys {
			result := resultAt(results, i)
			if i < len(results) && slices.Contains(results[i:], "rotated") {
				result = "rotated" // a peer that has a later key needs no earlier one
			}
			if err := recordAnnouncement(t, p, k, result, attempts); err != nil {
				return err
			}
		}
		return nil
	})
}

// recordAnnouncement stores a peer's result for the rotation to key. A peer that refuses
// it may have been paired with other keys. It is asked again later, and doctor reports it.
func recordAnnouncement(t *tx, p *hostdb.Peer, key []byte, result string, attempts int) error {
	const where = " WHERE fold = ?1 AND new_key = ?2"
	if result == "rotated" {
		return t.Exec("DELETE FROM rotation_peers"+where, p.HostID, key)
	}
	reason, refused := strings.CutPrefix(result, "rejected:")
	if !refused {
		return t.Exec("UPDATE rotation_peers SET attempts = attempts + 1, next_at = ?3"+where, p.HostID, key, t.Now+hostdb.RetryDelay(attempts).Milliseconds())
	}
	if err := t.Exec("UPDATE rotation_peers SET next_at = ?3"+where, p.HostID, key, t.Now+hostdb.MaxBackoff.Milliseconds()); err != nil {
		return err
	}
	n, err := t.ExecCount("UPDATE rotation_peers SET refused = ?3, attempts = attempts + 1"+where+" AND refused <> ?3", p.HostID, key, truncate(reason, 200))
	if err != nil || n == 0 {
		return err
	}
	return hostdb.Audit(t, "rotation.refused", p.Name+": "+reason)
}
