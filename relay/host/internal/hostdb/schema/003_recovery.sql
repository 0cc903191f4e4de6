-- fault is the kind of cause that failed the last attempt ('' for a peer that is
-- only offline), and faults counts such attempts in a row. extensions counts the
-- times a row got more time because the host was not running.
ALTER TABLE outbox ADD COLUMN fault TEXT NOT NULL DEFAULT '';
ALTER TABLE outbox ADD COLUMN faults INTEGER NOT NULL DEFAULT 0;
ALTER TABLE outbox ADD COLUMN extensions INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts_out ADD COLUMN fault TEXT NOT NULL DEFAULT '';
ALTER TABLE receipts_out ADD COLUMN faults INTEGER NOT NULL DEFAULT 0;
ALTER TABLE receipts_out ADD COLUMN extensions INTEGER NOT NULL DEFAULT 0;

-- error is the cause of a state other than queued. unknown lists the recipients
-- for which the host reported no mailbox, separated by spaces.
ALTER TABLE routes ADD COLUMN error TEXT NOT NULL DEFAULT '';
ALTER TABLE routes ADD COLUMN unknown TEXT NOT NULL DEFAULT '';

-- When to send handed-over mail again if no receipt comes: 0 for never, NULL if
-- it was not handed over.
ALTER TABLE routes ADD COLUMN resend_at INTEGER;
CREATE INDEX routes_resend ON routes (resend_at) WHERE state = 'handed-over' AND resend_at > 0;

-- Bare names and roles of sent mail that no host has confirmed yet.
CREATE TABLE name_checks (
  msg     TEXT NOT NULL REFERENCES messages (id) ON DELETE CASCADE,
  name    TEXT NOT NULL,
  next_at INTEGER NOT NULL,
  PRIMARY KEY (msg, name)
) STRICT, WITHOUT ROWID;
CREATE INDEX name_checks_due ON name_checks (next_at);

-- Unconfirmed mail is pushed again resend_after milliseconds after state_at.
-- fetched counts the resends that found the earlier copy gone from the relay.
-- uncertain is set once an earlier copy may have been delivered.
ALTER TABLE relay_sent ADD COLUMN uncertain INTEGER NOT NULL DEFAULT 0;
ALTER TABLE relay_sent ADD COLUMN resend_after INTEGER NOT NULL DEFAULT 3600000;
ALTER TABLE relay_sent ADD COLUMN resends INTEGER NOT NULL DEFAULT 0;
ALTER TABLE relay_sent ADD COLUMN fetched INTEGER NOT NULL DEFAULT 0;
CREATE INDEX relay_sent_resend ON relay_sent (state_at + resend_after) WHERE state = 'relay-accepted';
CREATE INDEX relay_sent_waiting ON relay_sent (fold, state_at) WHERE state = 'relay-accepted' AND resend_after >= 3600000 AND resends < 6;

-- The newest receipt that a relay accepted for each delivery, kept in case the
-- relay loses it.
CREATE TABLE receipts_sent (
  msg        TEXT NOT NULL,
  recipient  TEXT NOT NULL,
  fold       TEXT NOT NULL,
  seq        INTEGER NOT NULL,
  wire       BLOB NOT NULL,
  expires_at INTEGER NOT NULL,
  resend_at  INTEGER,
  PRIMARY KEY (msg, recipient, fold)
) STRICT, WITHOUT ROWID;
CREATE INDEX receipts_sent_age ON receipts_sent (expires_at);
CREATE INDEX receipts_sent_resend ON receipts_sent (resend_at) WHERE resend_at IS NOT NULL;

-- Pruned IDs no longer expire. mailboxes lists where the message was delivered,
-- separated by spaces; it is NULL for IDs from schema 2.
DROP INDEX pruned_ids_at;
ALTER TABLE pruned_ids ADD COLUMN mailboxes TEXT;

-- What the host has learned about its connection to a relay: see link.
CREATE TABLE links (
  url               TEXT PRIMARY KEY,
  max_item_bytes    INTEGER NOT NULL,
  rotations_per_day INTEGER NOT NULL,
  push_bytes        INTEGER NOT NULL,
  push_at           INTEGER NOT NULL,
  pull_bytes        INTEGER NOT NULL,
  pull_at           INTEGER NOT NULL,
  enrolled          INTEGER NOT NULL CHECK (enrolled IN (0, 1)),
  behind_since      INTEGER NOT NULL,
  behind_at         INTEGER NOT NULL,
  behind_steps      INTEGER NOT NULL,
  failures          INTEGER NOT NULL,
  pull_error        TEXT NOT NULL
) STRICT, WITHOUT ROWID;

DROP INDEX quarantine_place;
CREATE INDEX quarantine_item ON quarantine (item_id, sender);
CREATE INDEX outbox_refused ON outbox (fold, next_at) WHERE fault IN ('target', 'sender');
CREATE INDEX receipts_out_refused ON receipts_out (fold, next_at) WHERE fault IN ('target', 'sender');
