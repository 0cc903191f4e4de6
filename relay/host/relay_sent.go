package host

import (
	"slices"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// sweepDeadlines ends mail that a relay accepted and that was not confirmed by its
// deadline. It does not rely on the relay, which cannot report mail it has lost.
// Mail that was just queued again gets that attempt first.
func (h *Host) sweepDeadlines(t *tx, through int64) (n int, err error) {
	type late struct {
		row
		recipients []byte
	}
	var rows []late
	err = t.each(`SELECT s.msg, s.fold, r.recipients FROM relay_sent s JOIN routes r ON r.msg = s.msg AND r.fold = s.fold
		WHERE s.state IN ('relay-accepted', 'repush') AND s.deadline < ? AND NOT EXISTS (
			SELECT 1 FROM outbox o JOIN wires w USING (msg, fold) WHERE o.msg = s.msg AND o.fold = s.fold AND o.attempts = 0 AND w.sealed_at > ?)
		ORDER BY s.deadline LIMIT ?`, []any{through, t.now - maxWireLife.Milliseconds(), maxDue}, func(scan func(...any) error) error {
		var l late
		err := scan(&l.msg, &l.fold, &l.recipients)
		rows = append(rows, l)
		return err
	})
	if err != nil {
		return 0, err
	}
	for _, l := range rows {
		if err := h.unconfirmed(t, l.row, l.recipients); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

func (h *Host) unconfirmed(t *tx, r row, recipients []byte) error {
	if kept, err := keepHandedOver(t, r.msg, r.fold); err != nil || kept {
		return err
	}
	if err := end(t, r.msg, r.fold, "unconfirmed", "unconfirmed"); err != nil {
		return err
	}
	if !named(recipients) {
		// A name or a role that another host turned out to have: nobody waits for this one.
		var one int
		if heard, err := t.get("SELECT 1 FROM confirmations WHERE msg = ? LIMIT 1", []any{r.msg}, &one); err != nil || heard {
			return err
		}
	}
	p, err := peerOrGone(t, r.fold)
	if err != nil {
		return err
	}
	if p.confirms {
		return h.tellSender(t, r.msg, p.name, "Undelivered/unconfirmed",
			"the relay accepted it, but the host never confirmed it; it may be lost")
	}
	return h.tellSender(t, r.msg, p.name, "Undelivered/unconfirmed",
		"there is no delivery confirmation, but this peer has never sent a receipt: it may be older than 0.5.3, and the message may have arrived")
}

// takeNotice ends a row that the relay says it dropped unread. Only the pinned
// relay's word counts, and only for mail that it holds for this target.
func (h *Host) takeNotice(t *tx, relay wire.PublicKey, itemID string, raw []byte) (result string, err error) {
	n, err := wire.ParseExpiryNotice(raw, relay)
	if err != nil || n.ID() != itemID {
		return "rejected:bad expiry notice", nil
	}
	var rows []row
	err = t.each("SELECT msg, fold, target FROM relay_sent WHERE msg = ? AND state IN ('relay-accepted', 'repush')", []any{n.ItemID}, func(scan func(...any) error) error {
		var r row
		var target []byte
		if err := scan(&r.msg, &r.fold, &target); err != nil {
			return err
		}
		if slices.Equal(target, n.Target[:]) {
			rows = append(rows, r)
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	if len(rows) == 0 { // the relay moved it to the peer's new key, which we may know by now
		if rows, err = openRowsForKey(t, n.ItemID, n.Target); err != nil {
			return "", err
		}
	}
	for _, r := range rows {
		if err := h.expired(t, r); err != nil {
			return "", err
		}
	}
	return resultAccepted, nil
}

// openRowsForKey finds the open row of a message for the peer that has this key now.
func openRowsForKey(t *tx, msg string, key wire.PublicKey) (rows []row, err error) {
	err = t.each(`SELECT s.msg, s.fold FROM relay_sent s JOIN peers p ON p.fold = s.fold
		WHERE s.msg = ? AND s.state IN ('relay-accepted', 'repush') AND p.key = ?`, []any{msg, key[:]}, func(scan func(...any) error) error {
		var r row
		err := scan(&r.msg, &r.fold)
		rows = append(rows, r)
		return err
	})
	return rows, err
}

func (h *Host) expired(t *tx, r row) error {
	p, err := peerOrGone(t, r.fold)
	if err != nil {
		return err
	}
	uncertain, err := t.exists("SELECT 1 FROM relay_sent WHERE msg = ? AND fold = ? AND uncertain", r.msg, r.fold)
	if err != nil || uncertain { // an earlier copy may have arrived: the deadline decides
		return err
	}
	if kept, err := keepHandedOver(t, r.msg, r.fold); err != nil || kept {
		return err
	}
	if err := end(t, r.msg, r.fold, "expired", "undelivered"); err != nil {
		return err
	}
	return h.tellSender(t, r.msg, p.name, "Undelivered", "it expired at the relay before the host fetched it")
}
