package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Bounds of the quarantine. When it is full nothing more is received, since
// nothing may be dropped: a person has to look.
const (
	maxQuarantine        = 10_000
	maxQuarantineBytes   = 256 << 20
	maxQuarantineRetries = 100 // rows tried again in one pass
)

// ErrNotQuarantined is returned for an id that is not in quarantine.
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
	Claims string    `json:"claimed_host"` // the host that it names as its own, unproven
	Reason string    `json:"reason"`
	Bytes  int64     `json:"bytes"`
	At     time.Time `json:"at"`
	Wire   []byte    `json:"wire,omitempty"` // only when one item is asked for
}

// quarantineItem stores a refused item, once however often its sender pushes it.
func (h *Host) quarantineItem(t *tx, s *session, it relayclient.PulledItem, reason string) error {
	raw := it.Wire
	if !it.WireOK {
		raw = it.Raw
	}
	if raw == nil {
		raw = []byte{}
	}
	return t.Exec(`INSERT INTO quarantine (relay, epoch, seq, kind, item_id, sender, claims, reason, wire, at)
		SELECT ?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10
		WHERE NOT EXISTS (SELECT 1 FROM quarantine WHERE item_id = ?5 AND sender = ?6 AND kind = ?4 AND wire = ?9)`,
		s.url, s.epoch, it.Seq, truncate(it.Kind, 20), truncate(it.ID, 3*wire.MaxItemID), truncate(it.Sender, 64), claimedHost(it.Kind, raw), truncate(reason, 200), raw, t.Now)
}

func truncate(s string, n int) string { return s[:min(len(s), n)] }

// claimedHost is the fold of the host that an item names as its sender.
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
	err := rt.db.Read(ctx, func(t *tx) error {
		_, err := t.Get("SELECT count(*), coalesce(sum(bytes), 0) FROM quarantine", nil, &n, &bytes)
		return err
	})
	if err != nil {
		return err
	}
	if n >= maxQuarantine || bytes >= maxQuarantineBytes {
		return &relayError{state: hostdb.RelayQuarantineFull, detail: fmt.Sprintf("quarantine is full (%s, %d bytes): discard items with agentmbx relay quarantine discard to receive mail again", display.Plural(n, "item"), bytes)}
	}
	return nil
}

const quarantineColumns = "id, relay, epoch, seq, kind, item_id, sender, claims, reason, bytes, at"

func (q *Quarantined) columns() []any {
	return []any{&q.ID, &q.Relay, &q.Epoch, &q.Seq, &q.Kind, &q.ItemID, &q.Sender, &q.Claims, &q.Reason, &q.Bytes, hostdb.ScanMillis(&q.At)}
}

// Quarantine lists a page of what is in quarantine, oldest first, after an id.
func (h *Host) Quarantine(ctx context.Context, after int64, limit int) (list []Quarantined, err error) {
	return hostdb.ReadValue(ctx, h.db, func(t *tx) ([]Quarantined, error) {
		return hostdb.Collect(t, (*Quarantined).columns, "SELECT "+quarantineColumns+" FROM quarantine WHERE id > ? ORDER BY id LIMIT ?", after, limit)
	})
}

// Quarantined returns one item with its bytes.
func (h *Host) Quarantined(ctx context.Context, id int64) (q Quarantined, err error) {
	return hostdb.ReadValue(ctx, h.db, func(t *tx) (Quarantined, error) { return getQuarantined(t, id) })
}

func getQuarantined(t *tx, id int64) (q Quarantined, err error) {
	found, err := t.Get("SELECT "+quarantineColumns+", wire FROM quarantine WHERE id = ?", []any{id}, append(q.columns(), &q.Wire)...)
	if err == nil && !found {
		err = fmt.Errorf("%d: %w", id, ErrNotQuarantined)
	}
	return q, err
}

// RetryQuarantined judges an item again: it is delivered and gone, or stays with
// the reason of now, which is returned.
func (h *Host) RetryQuarantined(ctx context.Context, id int64) (result string, err error) {
	defer h.requestTick()
	return hostdb.WriteValue(ctx, h.db, func(t *tx) (string, error) { return h.retryItem(t, id) })
}

// retryItem judges a quarantined item again.
func (h *Host) retryItem(t *tx, id int64) (result string, err error) {
	q, err := getQuarantined(t, id)
	if err != nil {
		return "", err
	}
	r, err := hostdb.LoadRelay(t, q.Relay)
	if err != nil {
		return "", err
	}
	it := relayclient.PulledItem{Seq: q.Seq, Kind: q.Kind, ID: q.ItemID, Sender: q.Sender, Wire: q.Wire, WireOK: true}
	result, err = h.applyItem(t, r.Key, it)
	if err != nil {
		return "", err
	}
	switch result {
	case resultAccepted, resultDuplicate, resultStale:
		return result, removeQuarantined(t, q, "quarantine.released", result)
	}
	err = t.Exec("UPDATE quarantine SET reason = ?, retried_at = ? WHERE id = ?", truncate(result, 200), t.Now, q.ID)
	return result, err
}

// DiscardQuarantined drops an item for good.
func (h *Host) DiscardQuarantined(ctx context.Context, id int64) error {
	return h.db.Write(ctx, func(t *tx) error {
		q, err := getQuarantined(t, id)
		if err != nil {
			return err
		}
		return removeQuarantined(t, q, "quarantine.discarded", q.Reason)
	})
}

// removeQuarantined deletes an item and records the event in the audit log.
func removeQuarantined(t *tx, q Quarantined, event, reason string) error {
	return cmp.Or(t.Exec("DELETE FROM quarantine WHERE id = ?", q.ID), hostdb.Audit(t, event, fmt.Sprintf("%d %s: %s", q.ID, q.ItemID, reason)))
}

// retryQuarantine releases mail whose sender has become known: the host it names
// is now paired, and the key that pushed it is or was that host's. A bad signature
// is checked again once after each rotation of the host.
func (h *Host) retryQuarantine(ctx context.Context) (accepted int, err error) {
	var ids []int64
	err = h.db.Read(ctx, func(t *tx) error {
		if found, err := t.Exists("SELECT 1 FROM quarantine"); err != nil || !found {
			return err
		}
		peers, err := hostdb.AllPeers(t)
		if err != nil {
			return err
		}
		for _, p := range peers {
			keys, err := hostdb.KeysOf(t, p)
			if err != nil {
				return err
			}
			for _, key := range keys {
				found, err := hostdb.Column[int64](t, `SELECT id FROM quarantine WHERE sender = ? AND claims = ?
					AND (reason = ? OR reason = ? AND retried_at = 0) ORDER BY id LIMIT ?`, key.String(), p.HostID, resultNotPaired, resultBadSignature, maxQuarantineRetries-len(ids))
				ids = append(ids, found...)
				if err != nil || len(ids) == maxQuarantineRetries {
					return err
				}
			}
		}
		return nil
	})
	slices.Sort(ids)
	for _, id := range ids {
		if err != nil {
			return accepted, err
		}
		var result string
		result, err = h.RetryQuarantined(ctx, id)
		if errors.Is(err, ErrNotQuarantined) {
			err = nil
		}
		if result == resultAccepted {
			accepted++
		}
	}
	return accepted, err
}
