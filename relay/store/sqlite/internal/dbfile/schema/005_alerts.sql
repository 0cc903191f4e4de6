-- What the operator is told, and what became of it. What was deleted from these
-- two tables leaves no bytes: the program writes to them with secure_delete on.

-- An alert is stored with what caused it, and goes once it was made deliveries of.
CREATE TABLE alerts (
	id      INTEGER PRIMARY KEY AUTOINCREMENT,
	at      INTEGER NOT NULL,
	kind    TEXT NOT NULL CHECK (kind <> ''),
	subject TEXT NOT NULL,
	text    TEXT NOT NULL
) STRICT;

-- A delivery has the times of its state and no others. confirmed has a bit for each
-- of its parts, and mark says to which place these went. asked is 1
-- where a person wants it sent. text stands last, so that
-- reading the rest of a row never reads it.
CREATE TABLE deliveries (
	id         TEXT PRIMARY KEY NOT NULL CHECK (id <> ''),
	channel    TEXT NOT NULL CHECK (channel <> ''),
	recipient  TEXT NOT NULL,
	kind       TEXT NOT NULL CHECK (kind <> ''),
	subject    TEXT NOT NULL,
	alerts     INTEGER NOT NULL CHECK (alerts > 0),
	state      TEXT NOT NULL CHECK (state IN ('pending', 'sending', 'delivered', 'failed', 'needs-review', 'discarded')),
	created_at INTEGER NOT NULL,
	next_at    INTEGER CHECK ((next_at IS NOT NULL) = (state = 'pending')),
	started_at INTEGER CHECK (started_at IS NOT NULL OR state NOT IN ('sending', 'needs-review')),
	ended_at   INTEGER CHECK ((ended_at IS NULL) = (state IN ('pending', 'sending'))),
	attempts   INTEGER NOT NULL CHECK (attempts >= 0),
	parts      INTEGER NOT NULL CHECK (parts BETWEEN 0 AND 64),
	confirmed  INTEGER NOT NULL CHECK (parts = 64 OR confirmed >> parts = 0),
	error      TEXT NOT NULL,
	mark       TEXT NOT NULL,
	asked      INTEGER NOT NULL CHECK (asked IN (0, 1)),
	text       TEXT NOT NULL
) STRICT;
CREATE INDEX deliveries_due ON deliveries (channel, next_at, id) WHERE next_at IS NOT NULL;
CREATE INDEX deliveries_asked ON deliveries (channel, next_at, id) WHERE next_at IS NOT NULL AND asked = 1 AND attempts = 0;
CREATE INDEX deliveries_next ON deliveries (next_at) WHERE next_at IS NOT NULL;
CREATE INDEX deliveries_alike ON deliveries (channel, kind, subject, created_at, id);
CREATE INDEX deliveries_list ON deliveries (created_at, id);
CREATE INDEX deliveries_state ON deliveries (state, created_at, id);
CREATE INDEX deliveries_ended ON deliveries (ended_at, id) WHERE state IN ('delivered', 'discarded');
CREATE INDEX deliveries_waiting ON deliveries (ended_at, id) WHERE state IN ('failed', 'needs-review');
INSERT INTO totals VALUES ('pending deliveries', 0), ('sending deliveries', 0), ('delivered deliveries', 0),
	('failed deliveries', 0), ('needs-review deliveries', 0), ('discarded deliveries', 0);
