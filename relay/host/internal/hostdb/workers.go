package hostdb

import "strings"

// MarkMailboxServed records that a worker has run for a mailbox. It writes nothing if that is known.
func MarkMailboxServed(t *Tx, name string) error {
	created, err := t.Value[string]("SELECT created_at FROM mailboxes WHERE name = ? AND NOT "+wasServed, name)
	if err != nil || created == "" {
		return err
	}
	return SetFact(t, servedMailboxFact+name, created)
}

// wasServed is true of a row of mailboxes that MarkMailboxServed has marked.
const wasServed = "EXISTS (SELECT 1 FROM facts f WHERE f.name = '" + servedMailboxFact + "' || mailboxes.name AND f.value = CAST(created_at AS TEXT))"

// ServedMailboxes returns the mailboxes that have had a worker, in order. Version 0.12.0 marked none, so
// those in withLockFile count too, unless the file may belong to a removed mailbox of the same name.
func ServedMailboxes(t *Tx, withLockFile []string) ([]string, error) {
	const hasOwnFile = "instr(?, ' ' || name || ' ') AND NOT EXISTS (SELECT 1 FROM facts f WHERE f.name = '" + removedMailboxFact + "' || mailboxes.name)"
	return t.Column[string]("SELECT name FROM mailboxes WHERE "+wasServed+" OR ("+hasOwnFile+") ORDER BY name", " "+strings.Join(withLockFile, " ")+" ")
}

// CountTasksForWorkers counts a mailbox's open tasks, up to limit. It leaves out those that an agent has leased.
func CountTasksForWorkers(t *Tx, mailbox string, limit int64) (int64, error) {
	isWithAgent := isLeased("d.msg", leaseFact, "value ->> 'is_delay' IS NULL AND value ->> 'worker' IS NULL")
	waits := "CASE WHEN " + isTask + " THEN NOT " + isWithheld + " AND NOT " + isWithAgent + " END" // no lookups for other mail
	return t.Value[int64]("SELECT count(*) FROM (SELECT 1"+fromDeliveries+"d.mailbox = ?1 AND d.state <> 'acked' AND "+waits+" LIMIT ?3)",
		mailbox, t.Now, limit)
}

// LeasedToOthers is like DelayedIn, for the messages that are leased to a worker whose ID is not in workers.
func LeasedToOthers(t *Tx, mailbox string, workers []string) (Delayed, error) {
	return summariseLeases(t, mailbox, "instr(?3, value ->> 'worker') = 0", strings.Join(workers, " "))
}
