package host

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Limits of the quarantine. No item may be dropped, so a full quarantine stops receiving
// from the relay until the operator clears it.
const (
	maxQuarantine        = 10_000
	maxQuarantineBytes   = 256 << 20
	maxQuarantineRetries = 100 // items retried in one tick
)

// ErrNotQuarantined is returned for an ID that is not in quarantine.
var ErrNotQuarantined = errors.New("not in quarantine")

// Quarantined is an item that a relay delivered and this host could not accept.
type Quarantined struct {
	ID     int64     `json:"id"`
	Relay  string    `json:"relay"`
	Epoch  string    `json:"epoch"`
	Seq    int64     `json:"seq"`
	Kind   string    `json:"kind"`
	ItemID string    `json:"item_id"`
	Sender string    `json:"sender_pubkey"`
	Claims string    `json:"claimed_host"` // the sending host that the item claims, unverified
	Reason string    `json:"reason"`
	Bytes  int64     `json:"bytes"`
	At     time.Time `json:"at"`
	Wire   []byte    `json:"wire,omitempty"` // set only by Host.Quarantined
}

// quarantineItem stores a rejected item, unless the same item from the same sender is
// already in quarantine.
func (h *Host) quarantineItem(t *hostdb.Tx, s *session, it client.PulledItem, reason string) error {
	raw := it.Wire
	if !it.WireOK {
		raw = it.Raw
	}
	if raw == nil {
		raw = []byte{}
	}
	return hostdb.Quarantined{
		Relay: s.url, Epoch: s.epoch, Seq: it.Seq, Kind: truncate(it.Kind, 20), ItemID: truncate(it.ID, 3*wire.MaxItemID),
		Sender: truncate(it.Sender, 64), Claims: claimedHost(it.Kind, raw), Reason: truncate(reason, 200), Wire: raw,
	}.Insert(t)
}

func truncate(s string, n int) string { return s[:min(len(s), n)] }

// claimedHost returns the ID of the host that an item names as its sender, or "".
func claimedHost(kind string, raw []byte) string {
	var addr string
	switch kind {
	case wire.KindEnvelope:
		if head, err := wire.CheckEnvelope(raw); err == nil {
			addr = head.From
		}
	case wire.KindReceipt:
		if r, err := wire.CheckReceipt(raw); err == nil {
			addr = r.Recipient
		}
	}
	if _, host, _ := wire.SplitAddress(addr); wire.ValidHostName(host) {
		return wire.FoldName(host)
	}
	return ""
}

// checkQuarantineSpace returns a *relayError if the quarantine is full.
func (rt *relayTransport) checkQuarantineSpace(ctx context.Context) error {
	var n, bytes int64
	err := rt.db.Read(ctx, func(t *hostdb.Tx) (err error) {
		n, bytes, err = hostdb.QuarantineSize(t)
		return err
	})
	if err != nil {
		return err
	}
	if n >= maxQuarantine || bytes >= maxQuarantineBytes {
		return &relayError{state: hostdb.RelayQuarantineFull, detail: fmt.Sprintf("quarantine is full (%s, %d bytes): discard items with agentmbx relay quarantine discard ID to receive mail again", display.Plural(n, "item"), bytes)}
	}
	return nil
}

// Quarantine returns up to limit quarantined items with IDs greater than after, oldest first.
func (h *Host) Quarantine(ctx context.Context, after int64, limit int) (list []Quarantined, err error) {
	rows, err := h.db.ReadValue(ctx, func(t *hostdb.Tx) ([]hostdb.Quarantined, error) { return hostdb.ListQuarantined(t, after, limit) })
	list = make([]Quarantined, len(rows))
	for i, q := range rows {
		list[i] = Quarantined(q)
	}
	return list, err
}

// Quarantined returns one quarantined item, including its raw bytes.
func (h *Host) Quarantined(ctx context.Context, id int64) (q Quarantined, err error) {
	return h.db.ReadValue(ctx, func(t *hostdb.Tx) (Quarantined, error) { return getQuarantined(t, id) })
}

func getQuarantined(t *hostdb.Tx, id int64) (Quarantined, error) {
	q, found, err := hostdb.FindQuarantined(t, id)
	if err == nil && !found {
		err = fmt.Errorf("%d: %w", id, ErrNotQuarantined)
	}
	return Quarantined(q), err
}

// RetryQuarantined verifies a quarantined item again and returns the result. If the item
// passes, it is applied and removed. Otherwise it stays, with the result as its new reason.
func (h *Host) RetryQuarantined(ctx context.Context, id int64) (result string, err error) {
	defer h.requestTick()
	return h.db.WriteValue(ctx, func(t *hostdb.Tx) (string, error) { return h.retryItem(t, id) })
}

func (h *Host) retryItem(t *hostdb.Tx, id int64) (result string, err error) {
	q, err := getQuarantined(t, id)
	if err != nil {
		return "", err
	}
	r, err := hostdb.LoadRelay(t, q.Relay)
	if err != nil {
		return "", err
	}
	it := client.PulledItem{Seq: q.Seq, Kind: q.Kind, ID: q.ItemID, Sender: q.Sender, Wire: q.Wire, WireOK: true}
	result, err = h.applyItem(t, r.Key, it)
	if err != nil {
		return "", err
	}
	switch result {
	case resultControl:
		return resultAccepted, removeQuarantined(t, q, "quarantine.released", result)
	case resultAccepted, resultDuplicate, resultStale:
		return result, removeQuarantined(t, q, "quarantine.released", result)
	}
	return result, hostdb.KeepQuarantined(t, q.ID, truncate(result, 200))
}

// DiscardQuarantined deletes a quarantined item permanently.
func (h *Host) DiscardQuarantined(ctx context.Context, id int64) error {
	return h.db.Write(ctx, func(t *hostdb.Tx) error {
		q, err := getQuarantined(t, id)
		if err != nil {
			return err
		}
		return removeQuarantined(t, q, "quarantine.discarded", q.Reason)
	})
}

func removeQuarantined(t *hostdb.Tx, q Quarantined, event, reason string) error {
	if err := hostdb.DeleteQuarantined(t, q.ID); err != nil {
		return err
	}
	return hostdb.Audit(t, event, fmt.Sprintf("%d %s: %s", q.ID, q.ItemID, reason))
}

// releaseQuarantined retries up to limit releasable items, and counts those that it accepts.
func (h *Host) releaseQuarantined(t *hostdb.Tx, limit int) (accepted int, err error) {
	ids, err := hostdb.Releasable(t, limit)
	if err != nil {
		return 0, err
	}
	for _, id := range ids {
		result, err := h.retryItem(t, id)
		if err != nil {
			return 0, err
		}
		if result == resultAccepted {
			accepted++
		}
	}
	return accepted, nil
}

// retryQuarantine is releaseQuarantined in a transaction of its own.
func (h *Host) retryQuarantine(ctx context.Context) (accepted int, err error) {
	err = h.db.WriteIf(ctx, func(t *hostdb.Tx) (bool, error) {
		ids, err := hostdb.Releasable(t, 1)
		return len(ids) > 0, err
	}, func(t *hostdb.Tx) (err error) {
		accepted, err = h.releaseQuarantined(t, maxQuarantineRetries)
		return err
	})
	if err != nil {
		return 0, err
	}
	return accepted, nil
}
