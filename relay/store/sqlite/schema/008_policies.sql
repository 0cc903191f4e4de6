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
