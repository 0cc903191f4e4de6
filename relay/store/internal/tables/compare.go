package tables

import (
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/display"
)

// A comparison is a query that returns a row for each inconsistency.
type comparison struct {
	what, query string
	since       int // the first schema that has its tables
}

// tallies sums up queued and held items by target and sender, in one scan of each
// table. suspect is set if an item has the wrong size or its dedup row has another hash.
const tallies = `tallies AS MATERIALIZED (
	SELECT target_pubkey, sender_pubkey, count(*) n, sum(bytes) b, max(seq) AS last, max(CAST(suspect AS integer)) AS suspect FROM (
		SELECT target_pubkey, sender_pubkey, bytes, seq, bytes <> length(wire) OR EXISTS (SELECT 1 FROM dedup d
			WHERE (d.sender_pubkey, d.item_id, d.target_pubkey) = (i.sender_pubkey, i.item_id, i.target_pubkey)
			AND d.seq = i.seq AND d.wire_hash <> i.wire_hash) suspect FROM items i
		UNION ALL SELECT target_pubkey, sender_pubkey, bytes, seq, bytes <> length(wire) FROM quarantine) i
	GROUP BY 1, 2) `

// counterComparisons compare the counters with tallies. Each looks up the counter of
// every tally and then compares the sums, which finds counters that have no items. A
// FULL JOIN would take quadratic time.
var counterComparisons = []comparison{
	{"queue counter does not match the stored items", `
		SELECT hex(target_pubkey), s.items, s.bytes, n, b
		FROM (SELECT target_pubkey, sum(n) n, sum(b) b FROM tallies GROUP BY 1) t LEFT JOIN seqs s USING (target_pubkey)
		WHERE s.items IS DISTINCT FROM n OR s.bytes IS DISTINCT FROM b` + compareSums("seqs", "tallies"), 1},
	{"sender share counter does not match the stored items", `
		SELECT hex(target_pubkey), hex(sender_pubkey), s.items, s.bytes, n, b
		FROM tallies LEFT JOIN shares s USING (target_pubkey, sender_pubkey)
		WHERE s.items IS DISTINCT FROM n OR s.bytes IS DISTINCT FROM b` + compareSums("shares", "tallies", "NULL"), 1},
	{"account counter does not match the stored items", `
		SELECT account, a.items, a.bytes, n, b
		FROM (SELECT e.account, sum(n) n, sum(b) b FROM ` + accountTallies + ` GROUP BY 1) t LEFT JOIN accounts a USING (account)
		WHERE a.items IS DISTINCT FROM n OR a.bytes IS DISTINCT FROM b` + compareSums("accounts", accountTallies), 1},
	{"stored total does not match the rows", `
		SELECT name, value, n FROM (
			SELECT 'items' AS name, coalesce(sum(n), 0) n FROM tallies UNION ALL SELECT 'bytes', coalesce(sum(b), 0) FROM tallies
			UNION ALL SELECT 'enrolments', count(*) FROM enrolments WHERE revoked_at IS NULL) t LEFT JOIN totals USING (name)
		WHERE value IS DISTINCT FROM n`, 1},
}

const accountTallies = "tallies CROSS JOIN enrolments e WHERE host_pubkey = target_pubkey AND e.account IS NOT NULL"

// itemComparisons name the items that suspectItems only detects.
var itemComparisons = []comparison{
	{"item size does not match its content", `SELECT hex(target_pubkey), seq FROM items WHERE bytes <> length(wire)
		UNION ALL SELECT hex(target_pubkey), seq FROM quarantine WHERE bytes <> length(wire)`, 1},
	{"item seq is beyond the head of its queue", `
		SELECT hex(i.target_pubkey), i.seq FROM charged i LEFT JOIN seqs s USING (target_pubkey) WHERE s.next_seq IS NULL OR i.seq >= s.next_seq`, 1},
	{"item hash does not match its dedup row", `
		SELECT hex(i.target_pubkey), i.seq FROM items i JOIN dedup d USING (sender_pubkey, item_id, target_pubkey)
		WHERE d.seq = i.seq AND d.wire_hash <> i.wire_hash`, 1},
}

// suspectItems returns a row if one of itemComparisons would.
const suspectItems = `SELECT 1 FROM tallies LEFT JOIN seqs s USING (target_pubkey) WHERE suspect = 1 OR s.next_seq IS NULL OR last >= s.next_seq`

// comparisons are those that need no scan of the items table.
var comparisons = []comparison{
	{"item is both queued and held", `SELECT hex(target_pubkey), seq FROM quarantine q WHERE EXISTS (SELECT 1 FROM items i WHERE i.target_pubkey = q.target_pubkey AND i.seq = q.seq)`, 1},
	{"ack is beyond the head of its queue", `
		SELECT hex(target_pubkey), acked_through FROM acked LEFT JOIN seqs s USING (target_pubkey)
		WHERE acked_through > 0 AND acked_through >= coalesce(s.next_seq, 1)`, 1},
	{"acked item is still queued", `
		SELECT hex(i.target_pubkey), i.seq FROM acked a CROSS JOIN items i WHERE i.target_pubkey = a.target_pubkey AND i.seq <= acked_through`, 1},
	{"queue's held counter does not match the quarantine", `
		SELECT hex(target_pubkey), s.held_items, s.held_bytes, n, b
		FROM (SELECT target_pubkey, count(*) n, sum(bytes) b FROM quarantine GROUP BY 1) t LEFT JOIN seqs s USING (target_pubkey)
		WHERE s.held_items IS DISTINCT FROM n OR s.held_bytes IS DISTINCT FROM b
		UNION ALL SELECT 'all', i, c, n, b
		FROM (SELECT coalesce(sum(held_items), 0) i, coalesce(sum(held_bytes), 0) c FROM seqs) counted,
			(SELECT count(*) n, coalesce(sum(bytes), 0) b FROM quarantine) held
		WHERE i <> n OR c <> b`, 3},
	{"queue's oldest timestamp does not match its first item", `
		SELECT hex(target_pubkey), oldest, first FROM (SELECT target_pubkey, oldest,
			(SELECT accepted_at FROM items i WHERE i.target_pubkey = s.target_pubkey ORDER BY seq LIMIT 1) AS first FROM seqs s) t
		WHERE oldest IS DISTINCT FROM first`, 3},
	// SQLite's integrity check skips CHECK constraints on a read-only database.
	{"queue's size in MiB does not match its size in bytes", `SELECT hex(target_pubkey), bytes, mib FROM seqs WHERE mib <> bytes / 1048576`, 3},
	{"total of held items does not match the quarantine", `
		SELECT value, n FROM (SELECT 'held' AS name, count(*) n FROM quarantine) t LEFT JOIN totals USING (name) WHERE value IS DISTINCT FROM n`, 3},
	{"denial has no host fingerprint or client id", `SELECT id FROM deny WHERE coalesce(host_fp, '') = '' AND coalesce(client_id, '') = ''`, 1},
	{"client id or deny list id is empty", `SELECT hex(host_pubkey) FROM enrolments WHERE client_id = ''
		UNION ALL SELECT source FROM deny_lists WHERE jti = ''`, 4},
	{"total of alert deliveries does not match the rows", `
		SELECT name, value, n FROM (SELECT column1 || ' deliveries' AS name, (SELECT count(*) FROM deliveries WHERE state = column1) n
			FROM (VALUES ('pending'), ('sending'), ('delivered'), ('failed'), ('needs-review'), ('discarded')) v) t LEFT JOIN totals USING (name)
		WHERE value IS DISTINCT FROM n`, 5},
	{"alert delivery has an invalid state or timestamps", `
		SELECT id, state FROM deliveries WHERE state NOT IN ('pending', 'sending', 'delivered', 'failed', 'needs-review', 'discarded')
			OR (next_at IS NULL) = (state = 'pending') OR (ended_at IS NULL) <> (state IN ('pending', 'sending'))
			OR started_at IS NULL AND state IN ('sending', 'needs-review')`, 5},
	{"alert delivery has an invalid count of alerts or parts", `
		SELECT id FROM deliveries WHERE alerts < 1 OR parts NOT BETWEEN 0 AND 64 OR parts < 64 AND confirmed >> CAST(parts AS integer) <> 0`, 5},
	{"total of evidence events does not match the rows", `
		SELECT name, value, n FROM (SELECT column1 || ' evidence' AS name,
				(SELECT count(*) FROM evidence_outbox WHERE state = column1) + (SELECT count(*) FROM evidence_new WHERE column1 = 'pending') n
			FROM (VALUES ('pending'), ('in_flight'), ('delivered'), ('failed'), ('poison')) v) t LEFT JOIN totals USING (name)
		WHERE value IS DISTINCT FROM n`, 6},
	{"evidence event id is duplicated or above the last one allocated", `
		SELECT n FROM (SELECT id n FROM evidence_new UNION ALL SELECT id FROM evidence_outbox) t GROUP BY n
		HAVING count(*) > 1 OR n > coalesce((SELECT value FROM totals WHERE name = 'evidence numbers'), 0)`, 6},
	{"evidence event has an invalid state or timestamps", `
		SELECT id, state FROM evidence_outbox WHERE state NOT IN ('pending', 'in_flight', 'delivered', 'failed', 'poison')
			OR claimed_at IS NULL AND state = 'in_flight' OR (delivered_at IS NULL) = (state = 'delivered')`, 6},
	{"rotated key is missing from its host's key history", `
		SELECT hex(old_pubkey) FROM rotations LEFT JOIN former_keys f ON f.host_pubkey = old_pubkey
		LEFT JOIN lineages l ON l.id = f.lineage WHERE l.id IS NULL`, 7},
	{"stats rollup has an invalid period or a negative value", `SELECT step, at FROM rollups
		WHERE step NOT IN (60000, 3600000) OR at % step <> 0 OR (minutes | accepted | acked | rejected | expired | depth | disk_used | disk_free) < 0`, 8},
}

// compareSums compares the sums of a table of counters with those of the tallies in counted.
func compareSums(counters, counted string, columns ...string) string {
	return ` UNION ALL SELECT ` + strings.Join(append(columns, "'all'"), ", ") + `, i, c, n, b
		FROM (SELECT coalesce(sum(items), 0) i, coalesce(sum(bytes), 0) c FROM ` + counters + `) stored,
			(SELECT coalesce(sum(n), 0) n, coalesce(sum(b), 0) b FROM ` + counted + `) counted
		WHERE i <> n OR c <> b`
}

// schema1Views defines what the comparisons need and schema 1 lacks.
const schema1Views = `charged AS (SELECT target_pubkey, seq, sender_pubkey, bytes FROM items),
	quarantine AS (SELECT target_pubkey, seq, sender_pubkey, bytes, wire FROM items WHERE false), `

// itemsAgree reports whether counterComparisons and itemComparisons would all find
// nothing. It reads the items once, where they would read them once each.
func itemsAgree(c *Conn, with string) (bool, error) {
	query := with + "SELECT 1 WHERE EXISTS (" + suspectItems + ")"
	for _, cmp := range counterComparisons {
		query += " OR EXISTS (" + cmp.query + ")"
	}
	found, err := c.Exists(query)
	return !found, err
}

// CheckRows compares the tables with each other.
func CheckRows(c *Conn, schema int) (faults []error, err error) {
	olderFile := schema != 0 && schema < 9 // its connection may not know the schema
	if c.hasPrefixes() && !olderFile {
		if agree, err := prefixesAgree(c); err != nil {
			return nil, fmt.Errorf("compare the dedup rows with their prefixes: %w", err)
		} else if !agree {
			return checkRows(c, schema, prefixComparisons)
		}
	}
	return checkRows(c, schema, nil)
}

// CheckRowsExceptDedup is like CheckRows, but reads only the dedup rows of queued items.
func CheckRowsExceptDedup(c *Conn, schema int) (faults []error, err error) {
	return checkRows(c, schema, nil)
}

func checkRows(c *Conn, schema int, extra []comparison) (faults []error, err error) {
	with := "WITH " + tallies
	if schema == 1 {
		with = "WITH " + schema1Views + tallies
	}
	lastDenial := c.byDialect("(SELECT seq FROM sqlite_sequence WHERE name = 'deny')", "pg_sequence_last_value('deny_id_seq')")
	todo := append(slices.Clip(comparisons), comparison{"denial id is above the last one allocated", "SELECT id FROM deny WHERE id > coalesce(" + lastDenial + ", 0)", 3})
	todo = append(todo, extra...)
	if agree, err := itemsAgree(c, with); err != nil {
		return nil, fmt.Errorf("compare the counters with the items: %w", err)
	} else if !agree {
		todo = slices.Concat(counterComparisons, itemComparisons, todo)
	}
	for _, cmp := range todo {
		if schema != 0 && schema < cmp.since {
			continue
		}
		if err := c.Query(func(r Row) error {
			faults = append(faults, fmt.Errorf("%s: %v", cmp.what, []any{r}))
			return nil
		}, with+cmp.query); err != nil {
			return nil, fmt.Errorf("%s: %w", cmp.what, err)
		}
	}
	if schema == 0 || schema >= 3 {
		wrong, err := checkFingerprints(c)
		if err != nil {
			return faults, err
		}
		faults = append(faults, wrong...)
	}
	lists, err := checkSenderLists(c)
	return append(faults, lists...), err
}

func checkFingerprints(c *Conn) (faults []error, err error) {
	err = c.queryUnbounded(func(r Row) error {
		if k := r.Key(0); r.Text(1) != k.Fingerprint() {
			faults = append(faults, fmt.Errorf("enrolment of %s has the wrong fingerprint %q", k.Fingerprint(), r.Text(1)))
		}
		return nil
	}, "SELECT host_pubkey, host_fp FROM enrolments")
	return faults, err
}

// checkSenderLists compares sender_lists with its index, listed_senders. It works row by
// row, because there may be millions. It finds extra index rows by comparing counts.
func checkSenderLists(c *Conn) (faults []error, err error) {
	var entries, missing, rows int64
	if err := c.queryUnbounded(func(r Row) error {
		target := r.Key(0)
		for _, k := range UnpackKeys(r.Bytes(1)) {
			ok, err := c.Exists("SELECT 1 FROM listed_senders WHERE sender_pubkey = ? AND target_pubkey = ?", k, target)
			if err != nil {
				return err
			}
			entries++
			if !ok {
				missing++
			}
		}
		return nil
	}, "SELECT target_pubkey, senders FROM sender_lists"); err != nil {
		return nil, err
	}
	if _, err := c.One(func(r Row) { rows = r.Int(0) }, "SELECT count(*) FROM listed_senders"); err != nil {
		return nil, err
	}
	if missing > 0 {
		faults = append(faults, fmt.Errorf("%s missing from the index", display.PluralOf(missing, "sender list entry is", "sender list entries are")))
	}
	if extra := rows - (entries - missing); extra > 0 {
		faults = append(faults, fmt.Errorf("%s not in any sender list", display.PluralOf(extra, "indexed sender is", "indexed senders are")))
	}
	return faults, nil
}
