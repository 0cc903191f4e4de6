package hostdb

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// LateMail is a relayed message whose deadline has passed.
type LateMail struct {
	Msg, HostID string
	Recipients  []byte // a JSON array
}

// PastDeadline returns up to MaxDue messages whose deadline is before fetchedUntil. It leaves out
// those that were just requeued, unless they were sealed more than maxWireLife ago, and those for paused hosts.
func PastDeadline(t *Tx, fetchedUntil int64, maxWireLife time.Duration) ([]LateMail, error) {
	return t.Collect(func(l *LateMail) []any { return []any{&l.Msg, &l.HostID, &l.Recipients} },
		`SELECT s.msg, s.fold, r.recipients FROM relay_sent s JOIN routes r ON r.msg = s.msg AND r.fold = s.fold
		WHERE s.state IN ('relay-accepted', 'repush') AND s.deadline < ? AND s.`+notPaused+` AND NOT EXISTS (
			SELECT 1 FROM outbox o JOIN wires w USING (msg, fold) WHERE o.msg = s.msg AND o.fold = s.fold AND o.attempts = 0 AND w.sealed_at > ?)
		ORDER BY s.deadline LIMIT ?`, fetchedUntil, t.Now-maxWireLife.Milliseconds(), MaxDue)
}

// NoticeTargets returns the IDs of the hosts whose unconfirmed copy a notice is about.
func NoticeTargets(t *Tx, n wire.ExpiryNotice) ([]string, error) {
	const open = "SELECT fold FROM relay_sent s WHERE msg = ? AND state IN ('relay-accepted', 'repush') AND "
	hostIDs, err := t.Column[string](open+"target = ?", n.ItemID, n.Target[:])
	if err == nil && len(hostIDs) == 0 { // the relay may have moved the item to the peer's new key
		hostIDs, err = t.Column[string](open+"fold IN (SELECT fold FROM peers WHERE key = ?)", n.ItemID, n.Target[:])
	}
	return hostIDs, err
}

// MayHaveArrived reports whether an earlier copy of a message has left the relay.
func MayHaveArrived(t *Tx, msg, hostID string) (bool, error) {
	return t.Exists("SELECT 1 FROM relay_sent WHERE msg = ? AND fold = ? AND uncertain", msg, hostID)
}

// RelayCopy is a row of relay_sent: a relay's copy of a message for one host.
type RelayCopy struct {
	Msg, HostID          string
	Relay, Epoch         string
	Target               wire.PublicKey
	Hash                 string
	Seq                  int64
	Accept               []byte // the relay's statement
	Sig                  string
	AcceptedAt, Deadline int64
	Resends              int
	Fetched              int // the resends that found the earlier copy gone
}

// LoadResend reports whether c is a routine resend within one epoch. If so, it gives c the
// accept time, deadline and counts of the first copy.
func (c *RelayCopy) LoadResend(t *Tx) (bool, error) {
	return t.Get("SELECT accepted_at, deadline, resends, fetched FROM relay_sent WHERE msg = ? AND fold = ? AND epoch = ? AND resends > 0",
		[]any{c.Msg, c.HostID, c.Epoch}, &c.AcceptedAt, &c.Deadline, &c.Resends, &c.Fetched)
}

// SaveAccepted stores c and schedules its resend. isNew is false if the relay had it already.
func (c *RelayCopy) SaveAccepted(t *Tx, isNew bool) error {
	uncertain, err := t.Exists("SELECT 1 FROM relay_sent WHERE msg = ? AND fold = ? AND (uncertain OR epoch <> ? OR ?)", c.Msg, c.HostID, c.Epoch, isNew)
	if err != nil {
		return err
	}
	return t.Exec(`INSERT OR REPLACE INTO relay_sent (msg, fold, relay, target, hash, seq, epoch, accept, sig, accepted_at, deadline,
		state, state_at, resend_after, resends, fetched, uncertain) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, 'relay-accepted', ?, ?, ?, ?, ?)`,
		c.Msg, c.HostID, c.Relay, c.Target[:], c.Hash, c.Seq, c.Epoch, c.Accept, c.Sig, c.AcceptedAt, c.Deadline,
		t.Now, backoff.Double(FirstResend, MaxResend, c.Resends).Milliseconds(), c.Resends, c.Fetched, uncertain)
}

// SaveSettled stores c if its message is confirmed already.
func (c *RelayCopy) SaveSettled(t *Tx) error {
	return t.Exec(`INSERT OR IGNORE INTO relay_sent (msg, fold, relay, target, hash, seq, epoch, accept, sig, accepted_at, deadline, state, state_at)
		SELECT msg, fold, ?, ?, ?, ?, ?, ?, ?, ?, ?, 'settled', ? FROM routes WHERE msg = ? AND fold = ? AND state = 'confirmed'`,
		c.Relay, c.Target[:], c.Hash, c.Seq, c.Epoch, c.Accept, c.Sig, c.AcceptedAt, c.Deadline, t.Now, c.Msg, c.HostID)
}

// SaveConflict records that the relay has other bytes for a queued message. The next push uses
// the message's former bytes, if it has any.
func (c *RelayCopy) SaveConflict(t *Tx) error {
	msg, hostID := c.Msg, c.HostID
	n, err := t.ExecCount("UPDATE outbox SET state = 'repush' WHERE msg = ? AND fold = ?", msg, hostID)
	if err != nil || n == 0 {
		return err
	}
	err = t.Exec(`INSERT INTO relay_sent (msg, fold, relay, target, hash, seq, epoch, accept, sig, accepted_at, deadline, state, state_at)
		VALUES (?1, ?2, ?3, ?4, '', 0, ?5, x'', '', ?6, ?7, 'repush', ?6)
		ON CONFLICT DO UPDATE SET state = 'repush', state_at = ?6, deadline = ?7 WHERE state <> 'repush'`,
		msg, hostID, c.Relay, c.Target[:], c.Epoch, t.Now, c.Deadline)
	if err != nil {
		return err
	}
	var former []byte
	if _, err := t.Get("SELECT former FROM wires WHERE msg = ? AND fold = ?", []any{msg, hostID}, &former); err != nil {
		return err
	}
	if len(former) > 0 {
		if err := t.Exec("UPDATE wires SET wire = ?, hash = ?, former = NULL WHERE msg = ? AND fold = ?", former, wire.HashHex(former), msg, hostID); err != nil {
			return err
		}
	}
	return nil
}

// Sealed holds the bytes that every push of a message to one host uses.
type Sealed struct {
	Target wire.PublicKey
	Wire   []byte
	Hash   string
	At     int64
}

// LoadSealed returns a message's sealed bytes, or the zero value if it has none.
func LoadSealed(t *Tx, msg, hostID string) (s Sealed, err error) {
	_, err = t.Get("SELECT target, wire, hash, sealed_at FROM wires WHERE msg = ? AND fold = ?", []any{msg, hostID}, keyColumn(s.Target[:]), &s.Wire, &s.Hash, &s.At)
	return s, err
}

// Save stores s and the bytes that it replaces, if the message is still in the outbox.
func (s Sealed) Save(t *Tx, msg, hostID string, former []byte) (saved bool, err error) {
	n, err := t.ExecCount(`INSERT INTO wires (msg, fold, target, wire, hash, sealed_at, former)
		SELECT ?1, ?2, ?3, ?4, ?5, ?6, ?7 WHERE EXISTS (SELECT 1 FROM outbox WHERE msg = ?1 AND fold = ?2)
		ON CONFLICT (msg, fold) DO UPDATE SET target = ?3, wire = ?4, hash = ?5, sealed_at = ?6, former = ?7`,
		msg, hostID, s.Target[:], s.Wire, s.Hash, s.At, former)
	return n > 0, err
}
