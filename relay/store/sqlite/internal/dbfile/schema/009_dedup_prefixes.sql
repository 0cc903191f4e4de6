-- Finding dedup rows by age in less space. An entry of dedup_accepted repeats the row's
-- whole primary key, so it is nearly as large as the row.

-- A row whose prefix_length is not 0 is listed in dedup_prefixes instead, by its time and
-- that many characters of its ID. The prefix leads to the row through the primary key.
-- Only a push sets prefix_length, so any other insert needs to know nothing about it.
ALTER TABLE dedup ADD COLUMN prefix_length INTEGER NOT NULL DEFAULT 0;

-- Every existing row satisfies the new condition, so the index's pages are already right.
-- Building it again would take minutes and as much free disk space as the index.
PRAGMA writable_schema = on;
UPDATE sqlite_schema SET sql = sql || ' WHERE prefix_length = 0' WHERE name = 'dedup_accepted';
PRAGMA writable_schema = reset;

-- Two prefixes in three start with 'receipt:', which is stored as one control character.
CREATE TABLE dedup_prefixes (
	accepted_at INTEGER NOT NULL,
	abbreviated TEXT NOT NULL,
	prefix      TEXT AS (replace(abbreviated, char(1), 'receipt:')),
	PRIMARY KEY (accepted_at, abbreviated)
) STRICT, WITHOUT ROWID;

-- A prefix is removed with its last row.
CREATE TRIGGER dedup_deleted AFTER DELETE ON dedup WHEN old.prefix_length <> 0 BEGIN
	DELETE FROM dedup_prefixes WHERE accepted_at = old.accepted_at
		AND abbreviated = replace(substr(old.item_id, 1, old.prefix_length), 'receipt:', char(1))
		AND NOT EXISTS (SELECT 1 FROM dedup d WHERE d.item_id >= prefix AND d.item_id < prefix || char(127)
			AND d.accepted_at = old.accepted_at AND d.prefix_length = old.prefix_length);
END;

-- A row whose time or ID changes moves to the index.
CREATE TRIGGER dedup_changed AFTER UPDATE OF accepted_at, item_id, prefix_length ON dedup WHEN old.prefix_length <> 0 BEGIN
	UPDATE dedup SET prefix_length = 0
		WHERE item_id = new.item_id AND sender_pubkey = new.sender_pubkey AND target_pubkey = new.target_pubkey AND prefix_length <> 0;
	DELETE FROM dedup_prefixes WHERE accepted_at = old.accepted_at
		AND abbreviated = replace(substr(old.item_id, 1, old.prefix_length), 'receipt:', char(1))
		AND NOT EXISTS (SELECT 1 FROM dedup d WHERE d.item_id >= prefix AND d.item_id < prefix || char(127)
			AND d.accepted_at = old.accepted_at AND d.prefix_length = old.prefix_length);
END;
