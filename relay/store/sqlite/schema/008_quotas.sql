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
