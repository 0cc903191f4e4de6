package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/util/display"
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
	if err := h.checkRotationBacklog(ctx); err != nil {
		return Rotated{}, err
	}
	k, resumed, err := hostdir.RotateKeys(h.opts.Home, h.Name(), h.now(), h.crashPoint)
	if err != nil {
		return Rotated{}, err
	}
	h.crashPoint("rotate:renamed")
	// A key that was lost stays lost. This precedes the reload, after which it is not current.
	err = h.updateLostKeys(ctx, func(t *hostdb.Tx, l hostdb.LostKey) error {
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
	err = h.db.Read(ctx, func(t *hostdb.Tx) (err error) {
		out.Peers, err = hostdb.CountUnawarePeers(t, k.Key.Public())
		if err == nil {
			out.Warning, err = rotationWarning(t, h.relayURL())
		}
		return err
	})
	h.requestTick()
	return out, err
}

// checkRotationBacklog refuses a rotation that would drop a record that the relay still needs.
func (h *Host) checkRotationBacklog(ctx context.Context) error {
	url := h.relayURL()
	unsent, err := h.db.ReadValue(ctx, func(t *hostdb.Tx) ([]string, error) { return hostdb.RotationRefusals(t, url) })
	if url != "" && len(unsent) >= hostdir.MaxRotations {
		return fmt.Errorf("the relay has not accepted this host's last %s, and %s can hold no more: run agentmbx doctor", display.Plural(len(unsent), "rotation"), hostdir.KeysFile)
	}
	return err
}

// ConfirmRotation sends this host's rotations to the relay now, if one is set. It returns an
// error that matches errIdentityLost if this home has lost a key. If the relay is unavailable
// or refuses for another reason, it returns a warning, and a later tick tries again.
func (h *Host) ConfirmRotation(ctx context.Context) (warning string, err error) {
	h.tickMu.Lock()
	defer h.tickMu.Unlock()
	_, failure := h.relay.connectNow(ctx)
	if err := h.checkIdentity(ctx); err != nil || errors.Is(failure, errNoRelay) {
		return "", err
	}
	if failure != nil && !errors.Is(failure, ErrRelayUnusable) && !errors.Is(failure, ErrNotEnrolled) {
		return "", fmt.Errorf("sending it to the relay was interrupted: %w", failure)
	}
	refusals, err := h.db.ReadValue(ctx, func(t *hostdb.Tx) ([]string, error) {
		return hostdb.RotationRefusals(t, h.relayURL())
	})
	if err != nil || len(refusals) == 0 {
		return "", err
	}
	cause := refusals[0]
	if cause == "" && failure == nil && h.self.HasReplaced(h.Key()) { // a later rotation, which its own command sends
		return "", nil
	}
	if cause == "" && failure != nil {
		cause = failure.Error()
	}
	return "the relay has not accepted the new key yet (" + cause + "), so copies of the old key may still work: run agentmbx doctor after the daemon's next sync", nil
}

func rotationWarning(t *hostdb.Tx, url string) (string, error) {
	l, err := hostdb.LoadLink(t, url)
	if l.IsOlderRelay() {
		return "the relay is too old to pass on the new key: mail with each peer waits until you share a LAN once or the relay is upgraded", err
	}
	if err != nil || l.RotationsPerDay <= 0 {
		return "", err
	}
	n, err := hostdb.CountRecentRotations(t)
	if err != nil || n < l.RotationsPerDay {
		return "", err
	}
	return fmt.Sprintf("this is rotation %d in 24 hours, and the relay allows %d: past the limit, mail over the relay waits until it accepts the new key", n, l.RotationsPerDay), nil
}

// queueRotations verifies and queues the rotations that are in keys.json but not in the database.
// After a crash between the two writes, the next start catches up. A record that equals its copy
// in the database was verified when it was queued.
func (h *Host) queueRotations(ctx context.Context) error {
	chain := h.self.Keyring().Rotations
	if len(chain) == 0 {
		return nil
	}
	queued, err := h.db.ReadValue(ctx, hostdb.QueuedRotations)
	if err != nil {
		return err
	}
	var missing []wire.Rotation
	for i, record := range chain {
		if queued[string(record)] {
			continue
		}
		r, err := wire.ParseRotation(record)
		if err != nil {
			return fmt.Errorf("%w (rotation %d is invalid)", hostdir.ErrBadKeys, i+1)
		}
		r.Doc = record // as it is spelt in the file
		missing = append(missing, r)
	}
	if queued[string(chain[len(chain)-1])] { // any that is missing was dropped by a later rotation
		return nil
	}
	// rotate-key may have been killed before it synced the folder. Do not announce a key
	// that a power cut could still lose.
	if err := homefile.SyncDir(h.opts.Home); err != nil {
		return err
	}
	return h.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.QueueRotations(t, missing, chain) })
}

// dueRotations returns the peers to which a rotation should be announced now.
func (lt *lanTransport) dueRotations(t *hostdb.Tx) ([]string, error) {
	if lt.off.Load() {
		return nil, nil
	}
	return hostdb.PeersWithRotationsDue(t)
}

func (lt *lanTransport) announceTo(ctx context.Context, hostID string) error {
	var p *hostdb.Peer
	var keys, records [][]byte
	attempts := 0
	err := lt.db.Read(ctx, func(t *hostdb.Tx) (err error) {
		if p, err = hostdb.FindPeer(t, hostID); err != nil {
			return err
		}
		keys, records, attempts, err = hostdb.RotationsFor(t, hostID)
		return err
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
	return lt.db.Write(ctx, func(t *hostdb.Tx) error {
		for i, k := range keys {
			result := resultAt(results, i)
			if i < len(results) && slices.Contains(results[i:], "rotated") {
				result = "rotated" // a peer that has a later key needs no earlier one
			}
			if err := hostdb.RecordAnnouncement(t, p, k, result, attempts); err != nil {
				return err
			}
		}
		return nil
	})
}
