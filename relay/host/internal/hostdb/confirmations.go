package hostdb

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// AnyConfirmation reports whether any recipient has confirmed a message.
func AnyConfirmation(t *Tx, msg string) (bool, error) {
	return t.Exists("SELECT 1 FROM confirmations WHERE msg = ?", msg)
}

// CountConfirmations returns how many recipients have confirmed a message.
func CountConfirmations(t *Tx, msg string) (int, error) {
	return t.Value[int]("SELECT count(*) FROM confirmations WHERE msg = ?", msg)
}

// SaveConfirmation stores a peer's receipt in place of the recipient's earlier one.
func SaveConfirmation(t *Tx, hostID string, r wire.Receipt, raw []byte) error {
	return t.Exec(`INSERT INTO confirmations (msg, recipient, fold, state, at, note, did, seq, receipt) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)
		ON CONFLICT (msg, recipient) DO UPDATE SET state = ?4, at = ?5, note = ?6, did = ?7, seq = ?8, receipt = ?9`,
		r.Msg, r.Recipient, hostID, r.State, r.At.UnixMilli(), r.Note, r.Did, r.Seq, raw)
}

// MarkConfirmed records that a peer has confirmed a message, which ends its route.
func MarkConfirmed(t *Tx, msg string, p *Peer) error {
	if err := errors.Join(resendEarlier(t, msg, p.HostID), EndRoute(t, msg, p.HostID, "settled", "confirmed")); err != nil {
		return err
	}
	err := t.execAll([]string{
		// A late receipt overrides an earlier failure.
		"UPDATE relay_sent SET state = 'settled' WHERE msg = ?1 AND fold = ?2 AND state <> 'settled'",
		// The peer verified the message, so it knows the keys that this host had by then.
		`DELETE FROM rotation_peers WHERE fold = ?2 AND
			(SELECT at FROM rotations r WHERE r.new_key = rotation_peers.new_key) < (SELECT at FROM messages WHERE id = ?1)`,
	}, msg, p.HostID)
	if err != nil || p.Confirms {
		return err
	}
	return t.Exec("UPDATE peers SET confirms = 1 WHERE fold = ?", p.HostID)
}

// ConfirmedState returns the state and sequence number of a recipient's stored receipt.
func ConfirmedState(t *Tx, msg, recipient string) (state string, seq int64, found bool, err error) {
	found, err = t.Get("SELECT state, seq FROM confirmations WHERE msg = ? AND recipient = ?", []any{msg, recipient}, &state, &seq)
	return state, seq, found, err
}

// Confirmations returns the stored receipts for a message, ordered by recipient.
func Confirmations(t *Tx, msg string) ([]wire.Receipt, error) {
	return t.Collect(func(r *wire.Receipt) []any { return []any{&r.Recipient, &r.State, scanMillis(&r.At), &r.Note, &r.Did} },
		"SELECT recipient, state, at, note, did FROM confirmations WHERE msg = ? ORDER BY recipient", msg)
}

// StoredReceipt returns one of a host's signed receipts for a message, or nil.
func StoredReceipt(t *Tx, msg, hostID string) ([]byte, error) {
	return t.Value[[]byte]("SELECT receipt FROM confirmations WHERE msg = ? AND fold = ? ORDER BY seq DESC LIMIT 1", msg, hostID)
}
