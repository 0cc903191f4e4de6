-- What the relay did, as events on their way to where they are projected. A producer
-- writes an event in the transaction of what it is about.

-- What the relay itself writes stands here until it is claimed: whoever pushes one item
-- pays for one more page, and not for those of indexes. Its class is metadata, its
-- place among those about the same is its id, and its fence is a session in version 1:
-- the aggregate where resource_id is NULL.
CREATE TABLE evidence_new (
	id             INTEGER PRIMARY KEY CHECK (id > 0),
	event_id       BLOB NOT NULL CHECK (length(event_id) = 16),
	org_id         BLOB NOT NULL CHECK (length(org_id) = 16),
	aggregate_id   TEXT NOT NULL CHECK (aggregate_id <> ''),
	event_type     TEXT NOT NULL CHECK (event_type <> ''),
	resource_id    TEXT CHECK (resource_id <> ''),
	occurred_at    INTEGER NOT NULL,
	payload_sha256 BLOB NOT NULL CHECK (length(payload_sha256) = 32),
	payload        TEXT NOT NULL
) STRICT;

-- All others. An event never changes; from state on stands where it is. available_at is
-- since when, or from when on, it waits for a claim.
CREATE TABLE evidence_outbox (
	id               INTEGER PRIMARY KEY CHECK (id > 0),
	event_id         BLOB NOT NULL UNIQUE CHECK (length(event_id) = 16),
	org_id           BLOB NOT NULL CHECK (length(org_id) = 16),
	aggregate_id     TEXT NOT NULL CHECK (aggregate_id <> ''),
	aggregate_seq    INTEGER NOT NULL CHECK (aggregate_seq > 0),
	event_type       TEXT NOT NULL CHECK (event_type <> ''),
	redaction_class  TEXT NOT NULL CHECK (redaction_class IN ('metadata', 'redacted', 'unclassified')),
	resource_type    TEXT NOT NULL CHECK (resource_type <> ''),
	resource_id      TEXT NOT NULL CHECK (resource_id <> ''),
	resource_version INTEGER NOT NULL CHECK (resource_version > 0),
	occurred_at      INTEGER NOT NULL,
	payload_sha256   BLOB NOT NULL CHECK (length(payload_sha256) = 32),
	state            TEXT NOT NULL CHECK (state IN ('pending', 'in_flight', 'delivered', 'failed', 'poison')),
	attempts         INTEGER NOT NULL CHECK (attempts >= 0),
	available_at     INTEGER NOT NULL,
	claimed_at       INTEGER CHECK (claimed_at IS NOT NULL OR state <> 'in_flight'),
	delivered_at     INTEGER CHECK ((delivered_at IS NOT NULL) = (state = 'delivered')),
	reason           TEXT NOT NULL,
	payload          TEXT NOT NULL
) STRICT;

-- One for each question, over those rows only that it is about. An event waits since
-- it happened, mostly: evidence_since has the others.
CREATE INDEX evidence_due ON evidence_outbox (available_at, id) WHERE state IN ('pending', 'failed');
CREATE INDEX evidence_since ON evidence_outbox (occurred_at) WHERE state IN ('pending', 'failed') AND occurred_at <> available_at;
CREATE INDEX evidence_claimed ON evidence_outbox (claimed_at) WHERE state = 'in_flight';
CREATE INDEX evidence_poison ON evidence_outbox (id) WHERE state = 'poison';
CREATE INDEX evidence_delivered ON evidence_outbox (delivered_at, id) WHERE state = 'delivered';
INSERT INTO totals VALUES ('evidence numbers', 0), ('pending evidence', 0), ('in_flight evidence', 0), ('delivered evidence', 0),
	('failed evidence', 0), ('poison evidence', 0);
