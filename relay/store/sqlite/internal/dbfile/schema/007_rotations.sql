-- Hosts across key rotations, published rotation chains and redelivery.

-- A lineage is a host that has rotated: its current key and how many former
-- keys it has. This table and former_keys are derived from rotations.
CREATE TABLE lineages (
	id          INTEGER PRIMARY KEY,
	host_pubkey BLOB NOT NULL UNIQUE CHECK (length(host_pubkey) = 32),
	size        INTEGER NOT NULL CHECK (size > 0)
) STRICT;

-- sent is 1 while dedup rows or items may name the key as their sender.
CREATE TABLE former_keys (
	host_pubkey BLOB PRIMARY KEY CHECK (length(host_pubkey) = 32),
	lineage     INTEGER NOT NULL,
	sent        INTEGER NOT NULL CHECK (sent IN (0, 1)),
	at          INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
CREATE INDEX former_keys_lineage ON former_keys (lineage, sent, at);

-- Rotations from keys that were not enrolled here, kept only for lookups.
-- publisher is the current key of the host whose limit they count against.
CREATE TABLE published_rotations (
	old_pubkey BLOB PRIMARY KEY CHECK (length(old_pubkey) = 32),
	new_pubkey BLOB NOT NULL CHECK (length(new_pubkey) = 32),
	host_name  TEXT NOT NULL,
	record     BLOB NOT NULL,
	at         INTEGER NOT NULL,
	publisher  BLOB NOT NULL CHECK (length(publisher) = 32)
) STRICT;
CREATE INDEX published_rotations_publisher ON published_rotations (publisher, at);

-- dropped is 1 if the item expired or was discarded: it is not redelivered.
ALTER TABLE dedup ADD COLUMN dropped INTEGER NOT NULL DEFAULT 0;
