-- Finding a message by its ID. This comes first, so that the tables created after it
-- reuse the pages that it frees.

-- The primary key of dedup now starts with item_id, so a trace needs no index that a
-- push would have to write. outcome is NULL while the item is queued or held and after
-- its ack. It is 'unknown' if the item left before outcomes were recorded.
ALTER TABLE dedup RENAME TO dedup_7;
CREATE TABLE dedup (
	sender_pubkey BLOB NOT NULL CHECK (length(sender_pubkey) = 32),
	item_id       TEXT NOT NULL,
	target_pubkey BLOB NOT NULL CHECK (length(target_pubkey) = 32),
	wire_hash     BLOB NOT NULL CHECK (length(wire_hash) = 32),
	seq           INTEGER NOT NULL,
	accepted_at   INTEGER NOT NULL,
	dropped       INTEGER NOT NULL DEFAULT 0,
	outcome       TEXT CHECK (outcome IS NULL OR outcome = 'expired' OR outcome = 'discarded' OR outcome = 'unknown'),
	dropped_at    INTEGER,
	PRIMARY KEY (item_id, sender_pubkey, target_pubkey)
) STRICT, WITHOUT ROWID;
CREATE INDEX dedup_accepted ON dedup (accepted_at);
-- IDs are ULIDs, so copying by age appends to both trees and sorts nothing in memory.
INSERT INTO dedup SELECT *, iif(EXISTS (SELECT 1 FROM items i
		WHERE i.target_pubkey = d.target_pubkey AND i.seq = d.seq AND i.item_id = d.item_id)
	OR EXISTS (SELECT 1 FROM quarantine q
		WHERE q.target_pubkey = d.target_pubkey AND q.seq = d.seq AND q.item_id = d.item_id), NULL, 'unknown'), NULL
	FROM dedup_7 d INDEXED BY dedup_age ORDER BY accepted_at;
DROP TABLE dedup_7;

-- A damaged item is held without a dedup row.
CREATE INDEX quarantine_id ON quarantine (item_id);

-- Operator decisions, such as quotas and approvals. A removed policy keeps its
-- row with a NULL value, so that a restore cannot bring it back.
CREATE TABLE policies (
	subject    TEXT NOT NULL,
	kind       TEXT NOT NULL CHECK (kind <> ''),
	changed_at INTEGER NOT NULL,
	value      TEXT CHECK (value IS NULL OR json_valid(value)),
	PRIMARY KEY (subject, kind)
) STRICT, WITHOUT ROWID;
CREATE INDEX policies_kind ON policies (kind, subject) WHERE value IS NOT NULL;

-- The history of traffic and size, by minute and by hour (step, in milliseconds).
-- n numbers the rows of a step in order of creation; the lowest are dropped first.
CREATE TABLE rollups (
	step      INTEGER NOT NULL CHECK (step IN (60000, 3600000)),
	at        INTEGER NOT NULL CHECK (at % step = 0),
	n         INTEGER NOT NULL,
	minutes   INTEGER NOT NULL CHECK (minutes > 0 AND minutes >> 60 = 0),
	accepted  INTEGER NOT NULL,
	acked     INTEGER NOT NULL,
	rejected  INTEGER NOT NULL,
	expired   INTEGER NOT NULL,
	depth     INTEGER NOT NULL,
	disk_used INTEGER NOT NULL,
	disk_free INTEGER NOT NULL,
	PRIMARY KEY (step, at),
	CHECK (min(accepted, acked, rejected, expired, depth, disk_used, disk_free) >= 0)
) STRICT, WITHOUT ROWID;
CREATE INDEX rollups_order ON rollups (step, n);

-- All keys of an account, and the keys whose data a purge has yet to remove.
CREATE INDEX enrolments_by_account ON enrolments (account, host_pubkey) WHERE account IS NOT NULL;
CREATE INDEX enrolments_purging ON enrolments (account, host_pubkey) WHERE authorized_by = 'purging' AND revoked_at IS NOT NULL;
