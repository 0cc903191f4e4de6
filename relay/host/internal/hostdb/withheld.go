package hostdb

import (
	"math"
	"strings"
)

// A message is withheld from workers if it was open when its host was removed, or while its host is
// paused. The mark is on the message, so it does not depend on who has the host's name or keys later.

// withheldName is the name of the mark for a row of deliveries d.
const withheldName = "'" + mailPrefix + "' || d.msg || '" + withheldFact + "'"

// isWithheld is true of a row of deliveries d whose message has the mark.
const isWithheld = "EXISTS (SELECT 1 FROM facts f WHERE f.name = " + withheldName + ")"

// Conditions that divide the open rows of deliveries d.
const (
	openForWorkers  = "d.state <> 'acked' AND NOT " + isWithheld
	openButWithheld = "d.state <> 'acked' AND " + isWithheld
)

// IsWithheld reports whether a message has the mark, and whether that ends with a pause.
func IsWithheld(t *Tx, msg string) (withheld, forPause bool, err error) {
	mark, withheld, err := findFact(t, mailPrefix+msg+withheldFact)
	return withheld, mark != "", err
}

// RemovedHost selects the mail that was stored from a host up to a time.
type RemovedHost struct {
	HostID string
	Until  int64
}

// AnyTime is the Until of a host whose name has not been paired again.
const AnyTime int64 = math.MaxInt64

const (
	fromDeliveries = " FROM deliveries d INDEXED BY deliveries_open CROSS JOIN messages m ON m.id = d.msg WHERE "
	fromOpenMail   = fromDeliveries + openForWorkers
)

// Withhold marks a host's open messages permanently. It returns the number of new permanent marks, and their mailboxes.
func Withhold(t *Tx, r RemovedHost) (messages int64, mailboxes []string, err error) {
	const from = fromDeliveries + "d.state <> 'acked' AND NOT EXISTS (SELECT 1 FROM facts WHERE name = " + withheldName + " AND value = '')"
	return markWithheld(t, from, r, "")
}

// WithholdForPause is like Withhold, but lasts only until the host's pause ends.
func WithholdForPause(t *Tx, k KnownHost) (messages int64, mailboxes []string, err error) {
	return markWithheld(t, fromOpenMail, RemovedHost{k.HostID(), k.Until}, k.pairingID())
}

func markWithheld(t *Tx, from string, r RemovedHost, mark string) (messages int64, mailboxes []string, err error) {
	from += " AND m.origin = ? AND m.at <= ?"
	mailboxes, err = t.Column[string]("SELECT DISTINCT d.mailbox"+from+" ORDER BY d.mailbox", r.HostID, r.Until)
	if err != nil {
		return 0, nil, err
	}
	messages, err = t.ExecCount("INSERT OR REPLACE INTO facts (name, value) SELECT DISTINCT "+withheldName+", ?"+from, mark, r.HostID, r.Until)
	return messages, mailboxes, err
}

// WithholdArrival marks a message that has just arrived from a paused peer.
func WithholdArrival(t *Tx, msg string, from *Peer) error {
	return SetFact(t, mailPrefix+msg+withheldFact, from.Known().pairingID())
}

// releasePaused removes the marks of a host's pause, and returns the number of open messages that had one.
// These move to the ends of their mailboxes, because the readers' cursors have passed over them.
func releasePaused(t *Tx, k KnownHost) (messages int64, err error) {
	const marked = fromDeliveries + "d.state <> 'acked' AND (SELECT value FROM facts WHERE name = " + withheldName + ") = ?1"
	if messages, err = t.Value[int64]("SELECT count(DISTINCT d.msg)"+marked, k.pairingID()); err != nil {
		return 0, err
	}
	t.Delivered = true
	err = t.execAll([]string{
		`UPDATE deliveries SET n = moved.position + (SELECT seq FROM sqlite_sequence WHERE name = 'messages')
			FROM (SELECT d.msg, d.mailbox, dense_rank() OVER (ORDER BY m.n) AS position` + marked + `) AS moved
			WHERE deliveries.msg = moved.msg AND deliveries.mailbox = moved.mailbox`,
		"UPDATE sqlite_sequence SET seq = seq + ?2 WHERE name = 'messages'",
		"DELETE FROM facts WHERE name GLOB '" + mailPrefix + "*" + withheldFact + "' AND value = ?1",
	}, k.pairingID(), messages)
	return messages, err
}

// Versions before 0.10.0 mark nothing, and one may still be running as the daemon. Their removals
// are found in the audit log, where an entry about a peer starts with its name.
const (
	isRemoval   = "event IN ('peer.removed', 'peer.replaced', 'peer.delisted')"
	auditedHost = "lower(substr(detail, 1, instr(detail, ' ') - 1))"

	lastAppliedRemoval = "coalesce((SELECT CAST(value AS INTEGER) FROM facts WHERE name = '" + appliedRemovalsFact + "' AND " + holdsInteger + "), 0)"

	// lostRemovals is true if the log was trimmed before this version first read it.
	lostRemovals = lastAppliedRemoval + " = 0 AND (SELECT min(id) FROM audit) > 1"
)

// AnyUnappliedRemovals reports whether UnappliedRemovals has anything to examine.
func AnyUnappliedRemovals(t *Tx) (bool, error) {
	return t.Exists("SELECT 1 FROM audit WHERE " + isRemoval + " AND id > " + lastAppliedRemoval + " UNION ALL SELECT 1 WHERE " + lostRemovals)
}

// UnappliedRemovals returns the hosts that were removed since MarkRemovalsApplied, except by this
// host's own leave. If the log no longer says why a pairing ended, that counts as a removal.
func UnappliedRemovals(t *Tx) ([]RemovedHost, error) {
	const logged = `SELECT host,
		coalesce((SELECT at FROM audit WHERE id > r.id AND event = 'peer.paired' AND ` + auditedHost + ` = r.host ORDER BY id LIMIT 1), ?1)
		FROM (SELECT id, at, ` + auditedHost + ` AS host FROM audit WHERE ` + isRemoval + ` AND id > ` + lastAppliedRemoval + `) r
		WHERE NOT EXISTS (SELECT 1 FROM audit WHERE id > r.id AND at = r.at AND event = 'host.left')`
	const unexplained = `SELECT m.origin, max(m.at)` + fromOpenMail + ` AND ` + lostRemovals + ` AND m.origin <> ''
		AND NOT EXISTS (SELECT 1 FROM peers WHERE fold = m.origin AND paired_at <= m.at)
		AND m.origin NOT IN (SELECT ` + auditedHost + ` FROM audit WHERE event IN ('peer.left', 'peer.unpaired') OR ` + isRemoval + `)
		GROUP BY m.origin`
	return t.Collect(func(r *RemovedHost) []any { return []any{&r.HostID, &r.Until} }, logged+" UNION ALL "+unexplained, AnyTime)
}

// MarkRemovalsApplied records that no entry in the audit log requires more mail to be withheld.
func MarkRemovalsApplied(t *Tx) error {
	last, err := t.Value[int64]("SELECT coalesce(max(id), 0) FROM audit")
	if err != nil {
		return err
	}
	return SetFact(t, appliedRemovalsFact, last)
}

// Departure is what the audit log has about a former peer, for which version 0.9.0 stored no membership.
type Departure struct {
	Left    bool   // it left by itself and was not removed since, or the log no longer says why it is gone
	pairing string // the detail of the last entry about its pairing before that, or ""
}

// FindDeparture returns how the last former peer with an ID ended.
func FindDeparture(t *Tx, hostID string) (d Departure, err error) {
	const aboutHost = " AND lower(substr(detail, 1, instr(detail || ' ', ' ') - 1)) = ?1 ORDER BY id DESC LIMIT 1"
	var id int64
	found, err := t.Get("SELECT id, event IN ('peer.left', 'peer.unpaired') FROM audit WHERE (event IN ('peer.left', 'peer.unpaired', 'peer.removed_after_leaving') OR "+
		isRemoval+")"+aboutHost, []any{hostID}, &id, &d.Left)
	if err != nil || !found {
		return Departure{Left: true}, err
	}
	d.pairing, err = t.Value[string]("SELECT detail FROM audit WHERE event IN ('peer.paired', 'peer.introduced') AND id < ?2"+aboutHost, hostID, id)
	return d, err
}

// MayBeIntroducedBy reports false if the log shows that the host became a peer in another way.
func (d Departure) MayBeIntroducedBy(introducer string) bool {
	return d.pairing == "" || strings.HasSuffix(d.pairing, " by "+introducer)
}
