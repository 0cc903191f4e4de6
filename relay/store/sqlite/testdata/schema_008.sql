-- The store of schema_007.sql, after the migration to schema 8.
PRAGMA application_id = 1296193618;
CREATE TABLE meta (
	k TEXT PRIMARY KEY,
	v ANY NOT NULL
) STRICT, WITHOUT ROWID;
INSERT INTO meta VALUES('created_at',1790942400000);
INSERT INTO meta VALUES('epoch','epoch-1');
INSERT INTO meta VALUES('expiry_from',1790942400000);
INSERT INTO meta VALUES('heartbeat',1790946000000);
INSERT INTO meta VALUES('relay_pubkey',X'51569f2afad99cd9b0c70983349718801e258179795e150e0d41f5c1eb012a1f');
INSERT INTO meta VALUES('schema_version',8);
CREATE TABLE enrolments (
	host_pubkey   BLOB PRIMARY KEY CHECK (length(host_pubkey) = 32),
	host_name     TEXT NOT NULL,
	owner_fp      TEXT NOT NULL,
	account       TEXT CHECK (account <> ''),
	org           TEXT CHECK (org <> ''),
	authorized_by TEXT NOT NULL,
	enrolled_at   INTEGER NOT NULL,
	revoked_at    INTEGER
, host_fp TEXT NOT NULL DEFAULT '', client_id TEXT CHECK (client_id <> ''), session_ends INTEGER) STRICT, WITHOUT ROWID;
INSERT INTO enrolments VALUES(X'1f60fade90189547385418b9421e88e7c90d0e51c5792bffbb71244cf63679f6','gamma','own-gamma','acme','org-acme','jwks',1790942400000,NULL,'5cfe-5189-2578-a487',NULL,NULL);
INSERT INTO enrolments VALUES(X'9a0b995a8f7a94f4f23668139dc342f357e8ff16f82cde50bb277bc1a3e96896','mallory','own-mallory',NULL,NULL,'host-key',1790942400000,1790942460000,'6dc4-8079-92ca-c315',NULL,NULL);
INSERT INTO enrolments VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566','alpha','own-alpha','acme','org-acme','jwks',1790942400000,NULL,'922a-3d44-1bdb-3a0f',NULL,NULL);
INSERT INTO enrolments VALUES(X'bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f','beta','own-beta',NULL,NULL,'host-key',1790942400000,NULL,'9148-1364-2d01-699e',NULL,NULL);
INSERT INTO enrolments VALUES(X'c3c7f256959bdc1d3a81fb6c797c96855bb048834c576c419141d23e9db7d994','delta','own-delta','zeta','org-zeta','jwks',1790942400000,NULL,'42a4-78ce-f895-4ef5','client-4',1790942460000);
INSERT INTO enrolments VALUES(X'f15c29ce5c126d04c5c107123fd2ddcd7d267f88f2f36e09e46631e15489518a','gamma','own-gamma','acme','org-acme','jwks',1790942400000,1790942400000,'150f-0414-856a-cc86',NULL,NULL);
CREATE TABLE sender_lists (
	target_pubkey BLOB PRIMARY KEY CHECK (length(target_pubkey) = 32),
	senders       BLOB NOT NULL CHECK (length(senders) % 32 = 0),
	iat           INTEGER NOT NULL,
	record        BLOB NOT NULL,
	sig           TEXT NOT NULL
) STRICT;
INSERT INTO sender_lists VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',X'1f60fade90189547385418b9421e88e7c90d0e51c5792bffbb71244cf63679f6bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f',1790942400000,X'7b2273656e64657273223a5b5d7d','sig');
CREATE TABLE listed_senders (
	sender_pubkey BLOB NOT NULL,
	target_pubkey BLOB NOT NULL,
	PRIMARY KEY (sender_pubkey, target_pubkey)
) STRICT, WITHOUT ROWID;
INSERT INTO listed_senders VALUES(X'1f60fade90189547385418b9421e88e7c90d0e51c5792bffbb71244cf63679f6',X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566');
INSERT INTO listed_senders VALUES(X'bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f',X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566');
CREATE TABLE enc_ads (
	host_pubkey BLOB PRIMARY KEY CHECK (length(host_pubkey) = 32),
	host_name   TEXT NOT NULL,
	enc_pub     TEXT NOT NULL,
	sig         TEXT NOT NULL,
	at          INTEGER NOT NULL
) STRICT;
INSERT INTO enc_ads VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566','alpha','pub','sig',1790942400000);
CREATE TABLE enc_ad_records (
	host_pubkey BLOB PRIMARY KEY CHECK (length(host_pubkey) = 32),
	record      BLOB NOT NULL,
	sig         TEXT NOT NULL,
	at          INTEGER NOT NULL
) STRICT;
INSERT INTO enc_ad_records VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',X'7b2276223a327d','sig',1790942400000);
CREATE TABLE items (
	target_pubkey BLOB NOT NULL CHECK (length(target_pubkey) = 32),
	seq           INTEGER NOT NULL CHECK (seq > 0),
	kind          TEXT NOT NULL CHECK (kind IN ('envelope', 'receipt', 'expired')),
	item_id       TEXT NOT NULL,
	sender_pubkey BLOB NOT NULL CHECK (length(sender_pubkey) = 32),
	sender_host   TEXT NOT NULL,
	wire_hash     BLOB NOT NULL CHECK (length(wire_hash) = 32),
	bytes         INTEGER NOT NULL CHECK (bytes > 0),
	accepted_at   INTEGER NOT NULL,
	expires_at    INTEGER,
	wire          BLOB NOT NULL,
	PRIMARY KEY (target_pubkey, seq)
) STRICT;
INSERT INTO items VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',2,'envelope','queued',X'bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f','sender-host',X'2615cc4c803bdca72bd4bc8f9412bf9bede7b8f7a788ac5027950e5b83301713',60,1790942400000,1791028800000,X'7175657565649c0226fb7175657565649c0226fb7175657565649c0226fb7175657565649c0226fb7175657565649c0226fb7175657565649c0226fb');
INSERT INTO items VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',3,'envelope','for ever',X'f15c29ce5c126d04c5c107123fd2ddcd7d267f88f2f36e09e46631e15489518a','sender-host',X'690c2414b5fa2aff0f037d5264d49f10bbb905661de24f90473c3bc363c1f0be',50,1790942400000,NULL,X'666f7220657665729c0226fb666f7220657665729c0226fb666f7220657665729c0226fb666f7220657665729c0226fb666f');
INSERT INTO items VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',4,'receipt','receipt',X'bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f','sender-host',X'95103bb1ca2a1d7f0d8122c9fe611a65bdaa38e978fdeb51809197163f945c38',30,1790942400000,1790946000000,X'726563656970749c0226fb726563656970749c0226fb726563656970749c');
INSERT INTO items VALUES(X'bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f',1,'expired','expired:x',X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566','sender-host',X'3c3cf3ab734bb042a5ffacca82c6624427b7d94f4c466adcda4c88ba7197f1c6',20,1790942400000,1790946000000,X'657870697265643a78bb0a208c65787069726564');
INSERT INTO items VALUES(X'1f60fade90189547385418b9421e88e7c90d0e51c5792bffbb71244cf63679f6',2,'envelope','second',X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566','sender-host',X'e383b302298d12065168d7df498a8f5cd96c09e797b2f24b7f137efd7c1497a1',40,1790942460000,NULL,X'7365636f6e641f60fade7365636f6e641f60fade7365636f6e641f60fade7365636f6e641f60fade');
CREATE TABLE acked (
	target_pubkey BLOB PRIMARY KEY CHECK (length(target_pubkey) = 32),
	acked_through INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
INSERT INTO acked VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',1);
CREATE TABLE shares (
	target_pubkey BLOB NOT NULL CHECK (length(target_pubkey) = 32),
	sender_pubkey BLOB NOT NULL CHECK (length(sender_pubkey) = 32),
	items         INTEGER NOT NULL CHECK (items > 0),
	bytes         INTEGER NOT NULL CHECK (bytes > 0),
	PRIMARY KEY (target_pubkey, sender_pubkey)
) STRICT, WITHOUT ROWID;
INSERT INTO shares VALUES(X'1f60fade90189547385418b9421e88e7c90d0e51c5792bffbb71244cf63679f6',X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',3,126);
INSERT INTO shares VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',X'bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f',2,90);
INSERT INTO shares VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',X'f15c29ce5c126d04c5c107123fd2ddcd7d267f88f2f36e09e46631e15489518a',1,50);
INSERT INTO shares VALUES(X'9cd275e4a594a9660c61bc992e4767690a338af04a802044c22d2401a1401258',X'bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f',1,25);
INSERT INTO shares VALUES(X'bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f',X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',1,20);
CREATE TABLE accounts (
	account TEXT PRIMARY KEY,
	items   INTEGER NOT NULL CHECK (items > 0),
	bytes   INTEGER NOT NULL CHECK (bytes > 0)
) STRICT, WITHOUT ROWID;
INSERT INTO accounts VALUES('acme',6,266);
CREATE TABLE totals (
	name  TEXT PRIMARY KEY,
	value INTEGER NOT NULL CHECK (value >= 0)
) STRICT, WITHOUT ROWID;
INSERT INTO totals VALUES('bytes',311);
INSERT INTO totals VALUES('delivered deliveries',1);
INSERT INTO totals VALUES('delivered evidence',0);
INSERT INTO totals VALUES('discarded deliveries',0);
INSERT INTO totals VALUES('enrolments',4);
INSERT INTO totals VALUES('evidence numbers',0);
INSERT INTO totals VALUES('failed deliveries',0);
INSERT INTO totals VALUES('failed evidence',0);
INSERT INTO totals VALUES('held',3);
INSERT INTO totals VALUES('in_flight evidence',0);
INSERT INTO totals VALUES('items',8);
INSERT INTO totals VALUES('needs-review deliveries',0);
INSERT INTO totals VALUES('pending deliveries',1);
INSERT INTO totals VALUES('pending evidence',0);
INSERT INTO totals VALUES('poison evidence',0);
INSERT INTO totals VALUES('sending deliveries',0);
CREATE TABLE rotations (
	old_pubkey BLOB PRIMARY KEY CHECK (length(old_pubkey) = 32),
	new_pubkey BLOB NOT NULL CHECK (length(new_pubkey) = 32),
	host_name  TEXT NOT NULL,
	record     BLOB NOT NULL,
	at         INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
INSERT INTO rotations VALUES(X'f15c29ce5c126d04c5c107123fd2ddcd7d267f88f2f36e09e46631e15489518a',X'1f60fade90189547385418b9421e88e7c90d0e51c5792bffbb71244cf63679f6','gamma',X'7b22726563223a7b7d7d',1790942400000);
CREATE TABLE ops (
	id      INTEGER PRIMARY KEY AUTOINCREMENT,
	at      INTEGER NOT NULL,
	op      TEXT NOT NULL,
	receipt TEXT NOT NULL CHECK (json_valid(receipt))
) STRICT;
INSERT INTO ops VALUES(1,1790942400000,'sweep','{"at":1}');
INSERT INTO ops VALUES(2,1790942401000,'restore','{"at":2}');
CREATE TABLE quarantine (
	target_pubkey BLOB NOT NULL CHECK (length(target_pubkey) = 32),
	seq           INTEGER NOT NULL CHECK (seq > 0),
	kind          TEXT NOT NULL CHECK (kind IN ('envelope', 'receipt', 'expired')),
	item_id       TEXT NOT NULL,
	sender_pubkey BLOB NOT NULL CHECK (length(sender_pubkey) = 32),
	sender_host   TEXT NOT NULL,
	wire_hash     BLOB NOT NULL CHECK (length(wire_hash) = 32),
	bytes         INTEGER NOT NULL CHECK (bytes > 0),
	accepted_at   INTEGER NOT NULL,
	expires_at    INTEGER,
	held_at       INTEGER NOT NULL,
	actor         TEXT NOT NULL,
	reason        TEXT NOT NULL,
	wire          BLOB NOT NULL,
	PRIMARY KEY (target_pubkey, seq)
) STRICT;
INSERT INTO quarantine VALUES(X'1f60fade90189547385418b9421e88e7c90d0e51c5792bffbb71244cf63679f6',1,'envelope','moved',X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566','sender-host',X'66871d35b333f4004b53778a28d8fb89c548905ddde14bd16ee92d41445b4c86',45,1790942400000,1790946000000,1790946000000,'operator','first of its queue',X'6d6f766564f15c29ce6d6f766564f15c29ce6d6f766564f15c29ce6d6f766564f15c29ce6d6f766564f15c29ce');
INSERT INTO quarantine VALUES(X'1f60fade90189547385418b9421e88e7c90d0e51c5792bffbb71244cf63679f6',3,'envelope','third',X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566','sender-host',X'68a8c93d95c0779235167e251a6e1b737e218d11b816fd760c3e0fc021de8697',41,1790942520000,NULL,1790946000000,'operator','last of its queue',X'74686972641f60fade74686972641f60fade74686972641f60fade74686972641f60fade7468697264');
INSERT INTO quarantine VALUES(X'9cd275e4a594a9660c61bc992e4767690a338af04a802044c22d2401a1401258',1,'envelope','of nobody',X'bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f','sender-host',X'81fba98209f8bf43ad603bc378d6f8356c3b0a800a0dcf5fd4483bae7119891d',25,1790942400000,NULL,1790949600000,'operator','all of its queue',X'6f66206e6f626f64799cd275e46f66206e6f626f64799cd275');
CREATE TABLE job_runs (
	id          INTEGER PRIMARY KEY AUTOINCREMENT,
	job         TEXT NOT NULL,
	asked_by    TEXT NOT NULL,
	holder      TEXT NOT NULL,
	started_at  INTEGER NOT NULL,
	finished_at INTEGER,
	outcome     TEXT CHECK (outcome IN ('ok', 'failed', 'crashed')),
	detail      TEXT NOT NULL,
	CHECK ((finished_at IS NULL) = (outcome IS NULL))
) STRICT;
INSERT INTO job_runs VALUES(1,'sweep','schedule','p1',1790942400000,1790942401000,'ok','done');
INSERT INTO job_runs VALUES(2,'backup','operator','p1',1790942400000,NULL,NULL,'');
CREATE TABLE state (
	name  TEXT PRIMARY KEY,
	value TEXT NOT NULL CHECK (json_valid(value))
) STRICT, WITHOUT ROWID;
INSERT INTO state VALUES('s','{"a":1}');
CREATE TABLE seqs (
	target_pubkey BLOB PRIMARY KEY CHECK (length(target_pubkey) = 32),
	next_seq      INTEGER NOT NULL CHECK (next_seq > 0),
	items         INTEGER NOT NULL CHECK (items >= 0),
	bytes         INTEGER NOT NULL CHECK (bytes >= 0),
	mib           INTEGER NOT NULL DEFAULT 0 CHECK (mib = bytes / 1048576),
	held_items    INTEGER NOT NULL DEFAULT 0 CHECK (held_items BETWEEN 0 AND items),
	held_bytes    INTEGER NOT NULL DEFAULT 0 CHECK (held_bytes BETWEEN 0 AND bytes),
	oldest        INTEGER,
	CHECK ((oldest IS NULL) = (items = held_items))
) STRICT, WITHOUT ROWID;
INSERT INTO seqs VALUES(X'1f60fade90189547385418b9421e88e7c90d0e51c5792bffbb71244cf63679f6',4,3,126,0,2,86,1790942460000);
INSERT INTO seqs VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',5,3,140,0,0,0,1790942400000);
INSERT INTO seqs VALUES(X'9cd275e4a594a9660c61bc992e4767690a338af04a802044c22d2401a1401258',2,1,25,0,1,25,NULL);
INSERT INTO seqs VALUES(X'bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f',2,1,20,0,0,0,1790942400000);
INSERT INTO seqs VALUES(X'f15c29ce5c126d04c5c107123fd2ddcd7d267f88f2f36e09e46631e15489518a',2,0,0,0,0,0,NULL);
CREATE TABLE last_seen (
	host_pubkey BLOB PRIMARY KEY CHECK (length(host_pubkey) = 32),
	at          INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
INSERT INTO last_seen VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',1790942460000);
CREATE TABLE deny (
	id        INTEGER PRIMARY KEY AUTOINCREMENT,
	host_fp   TEXT,
	client_id TEXT,
	reason    TEXT NOT NULL,
	source    TEXT NOT NULL,
	added_at  INTEGER NOT NULL,
	until     INTEGER,
	CHECK (host_fp IS NOT NULL OR client_id IS NOT NULL)
) STRICT;
INSERT INTO deny VALUES(1,'fp',NULL,'blocked','operator',1790942400000,NULL);
INSERT INTO deny VALUES(2,NULL,'client','listed','issuer',1790942400000,1790946000000);
INSERT INTO deny VALUES(3,'6dc4-8079-92ca-c315','client','both','operator',1790942400000,1790946000000);
INSERT INTO deny VALUES(4,'6dc4-8079-92ca-c315',NULL,'for ever','operator',1790942400000,NULL);
CREATE TABLE deny_lists (
	jti     TEXT PRIMARY KEY CHECK (jti <> ''),
	source  TEXT NOT NULL,
	iat     INTEGER NOT NULL,
	expires INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
INSERT INTO deny_lists VALUES('list-1','issuer-list',1790942400000,1790946000000);
INSERT INTO deny_lists VALUES('list-2','issuer-list',1790942460000,1790949600000);
CREATE TABLE alerts (
	id      INTEGER PRIMARY KEY AUTOINCREMENT,
	at      INTEGER NOT NULL,
	kind    TEXT NOT NULL CHECK (kind <> ''),
	subject TEXT NOT NULL,
	text    TEXT NOT NULL
) STRICT;
INSERT INTO alerts VALUES(2,1790942400000,'epoch-rotated','','not told yet');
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
INSERT INTO deliveries VALUES('delivery-1','ops','#ops','deny-list','issuer',1,'delivered',1790942400000,NULL,1790942400000,1790942401000,1,1,1,'','1a2b',0,'told');
INSERT INTO deliveries VALUES('delivery-2','mail','ops@example.org','deny-list','issuer',1,'pending',1790942400000,1790942460000,1790942400000,NULL,1,1,0,'refused','3c4d',0,'told');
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
CREATE TABLE lineages (
	id          INTEGER PRIMARY KEY,
	host_pubkey BLOB NOT NULL UNIQUE CHECK (length(host_pubkey) = 32),
	size        INTEGER NOT NULL CHECK (size > 0)
) STRICT;
INSERT INTO lineages VALUES(1,X'1f60fade90189547385418b9421e88e7c90d0e51c5792bffbb71244cf63679f6',1);
CREATE TABLE former_keys (
	host_pubkey BLOB PRIMARY KEY CHECK (length(host_pubkey) = 32),
	lineage     INTEGER NOT NULL,
	sent        INTEGER NOT NULL CHECK (sent IN (0, 1)),
	at          INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
INSERT INTO former_keys VALUES(X'f15c29ce5c126d04c5c107123fd2ddcd7d267f88f2f36e09e46631e15489518a',1,1,1790942400000);
CREATE TABLE published_rotations (
	old_pubkey BLOB PRIMARY KEY CHECK (length(old_pubkey) = 32),
	new_pubkey BLOB NOT NULL CHECK (length(new_pubkey) = 32),
	host_name  TEXT NOT NULL,
	record     BLOB NOT NULL,
	at         INTEGER NOT NULL,
	publisher  BLOB NOT NULL CHECK (length(publisher) = 32)
) STRICT;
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
INSERT INTO dedup VALUES(X'bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f','acked',X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',X'18a2f23f90ba2ecbf6bfaefc60656969b4260ab5e8e77985659d1662b288e5f9',1,1790942400000,0,'unknown',NULL);
INSERT INTO dedup VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566','expired:x',X'bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f',X'3c3cf3ab734bb042a5ffacca82c6624427b7d94f4c466adcda4c88ba7197f1c6',1,1790942400000,0,NULL,NULL);
INSERT INTO dedup VALUES(X'f15c29ce5c126d04c5c107123fd2ddcd7d267f88f2f36e09e46631e15489518a','for ever',X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',X'690c2414b5fa2aff0f037d5264d49f10bbb905661de24f90473c3bc363c1f0be',3,1790942400000,0,NULL,NULL);
INSERT INTO dedup VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566','moved',X'1f60fade90189547385418b9421e88e7c90d0e51c5792bffbb71244cf63679f6',X'66871d35b333f4004b53778a28d8fb89c548905ddde14bd16ee92d41445b4c86',1,1790942400000,0,NULL,NULL);
INSERT INTO dedup VALUES(X'bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f','of nobody',X'9cd275e4a594a9660c61bc992e4767690a338af04a802044c22d2401a1401258',X'81fba98209f8bf43ad603bc378d6f8356c3b0a800a0dcf5fd4483bae7119891d',1,1790942400000,0,NULL,NULL);
INSERT INTO dedup VALUES(X'bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f','queued',X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',X'2615cc4c803bdca72bd4bc8f9412bf9bede7b8f7a788ac5027950e5b83301713',2,1790942400000,0,NULL,NULL);
INSERT INTO dedup VALUES(X'bb0a208c987303c8294a0ac84ce67444797a33663a8eedaaf5467d54a7d8dd6f','receipt',X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566',X'95103bb1ca2a1d7f0d8122c9fe611a65bdaa38e978fdeb51809197163f945c38',4,1790942400000,0,NULL,NULL);
INSERT INTO dedup VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566','second',X'1f60fade90189547385418b9421e88e7c90d0e51c5792bffbb71244cf63679f6',X'e383b302298d12065168d7df498a8f5cd96c09e797b2f24b7f137efd7c1497a1',2,1790942460000,0,NULL,NULL);
INSERT INTO dedup VALUES(X'9c0226fb4045d050474c75ef123293502afd21bd31272b2f52f523f59ae6f566','third',X'1f60fade90189547385418b9421e88e7c90d0e51c5792bffbb71244cf63679f6',X'68a8c93d95c0779235167e251a6e1b737e218d11b816fd760c3e0fc021de8697',3,1790942520000,0,NULL,NULL);
CREATE TABLE policies (
	subject    TEXT NOT NULL,
	kind       TEXT NOT NULL CHECK (kind <> ''),
	changed_at INTEGER NOT NULL,
	value      TEXT CHECK (value IS NULL OR json_valid(value)),
	PRIMARY KEY (subject, kind)
) STRICT, WITHOUT ROWID;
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
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('ops',2);
INSERT INTO sqlite_sequence VALUES('job_runs',2);
INSERT INTO sqlite_sequence VALUES('deny',5);
INSERT INTO sqlite_sequence VALUES('alerts',2);
CREATE INDEX enrolments_name ON enrolments (lower(host_name)) WHERE revoked_at IS NULL;
CREATE UNIQUE INDEX enrolments_account ON enrolments (account, lower(host_name))
	WHERE revoked_at IS NULL AND account IS NOT NULL;
CREATE INDEX items_expiry ON items (expires_at) WHERE expires_at IS NOT NULL;
CREATE INDEX rotations_new ON rotations (new_pubkey, at);
CREATE INDEX ops_kind ON ops (op, id);
CREATE INDEX quarantine_expiry ON quarantine (expires_at) WHERE expires_at IS NOT NULL;
CREATE VIEW charged AS
	SELECT target_pubkey, seq, sender_pubkey, bytes FROM items
	UNION ALL SELECT target_pubkey, seq, sender_pubkey, bytes FROM quarantine;
CREATE UNIQUE INDEX job_lease ON job_runs (job) WHERE finished_at IS NULL;
CREATE INDEX job_runs_outcome ON job_runs (job, outcome, id);
CREATE INDEX job_runs_job ON job_runs (job, id);
CREATE INDEX seqs_depth ON seqs (items DESC, target_pubkey) WHERE items > 0;
CREATE INDEX seqs_mib ON seqs (mib DESC, target_pubkey) WHERE mib > 0;
CREATE INDEX seqs_oldest ON seqs (oldest, target_pubkey) WHERE oldest IS NOT NULL;
CREATE INDEX shares_sender ON shares (sender_pubkey, target_pubkey);
CREATE INDEX quarantine_held ON quarantine (held_at DESC, target_pubkey, seq);
CREATE INDEX enrolments_fp ON enrolments (host_fp, host_pubkey);
CREATE INDEX enrolments_list ON enrolments (lower(host_name), host_pubkey);
CREATE INDEX deny_host_fp ON deny (host_fp) WHERE host_fp IS NOT NULL;
CREATE INDEX deny_client_id ON deny (client_id) WHERE host_fp IS NULL;
CREATE INDEX enrolments_client ON enrolments (client_id, host_pubkey) WHERE client_id IS NOT NULL;
CREATE INDEX deny_lists_newest ON deny_lists (source, iat);
CREATE INDEX deny_lists_expires ON deny_lists (expires);
CREATE INDEX deny_host_ends ON deny (host_fp, client_id, ifnull(until, 9223372036854775807)) WHERE host_fp IS NOT NULL;
CREATE INDEX deny_client_ends ON deny (client_id, ifnull(until, 9223372036854775807)) WHERE host_fp IS NULL;
CREATE INDEX deny_names ON deny (host_fp, client_id) WHERE host_fp IS NOT NULL;
CREATE INDEX deny_until ON deny (until, id, added_at) WHERE until IS NOT NULL;
CREATE INDEX deliveries_due ON deliveries (channel, next_at, id) WHERE next_at IS NOT NULL;
CREATE INDEX deliveries_asked ON deliveries (channel, next_at, id) WHERE next_at IS NOT NULL AND asked = 1 AND attempts = 0;
CREATE INDEX deliveries_next ON deliveries (next_at) WHERE next_at IS NOT NULL;
CREATE INDEX deliveries_alike ON deliveries (channel, kind, subject, created_at, id);
CREATE INDEX deliveries_list ON deliveries (created_at, id);
CREATE INDEX deliveries_state ON deliveries (state, created_at, id);
CREATE INDEX deliveries_ended ON deliveries (ended_at, id) WHERE state IN ('delivered', 'discarded');
CREATE INDEX deliveries_waiting ON deliveries (ended_at, id) WHERE state IN ('failed', 'needs-review');
CREATE INDEX evidence_due ON evidence_outbox (available_at, id) WHERE state IN ('pending', 'failed');
CREATE INDEX evidence_since ON evidence_outbox (occurred_at) WHERE state IN ('pending', 'failed') AND occurred_at <> available_at;
CREATE INDEX evidence_claimed ON evidence_outbox (claimed_at) WHERE state = 'in_flight';
CREATE INDEX evidence_poison ON evidence_outbox (id) WHERE state = 'poison';
CREATE INDEX evidence_delivered ON evidence_outbox (delivered_at, id) WHERE state = 'delivered';
CREATE INDEX former_keys_lineage ON former_keys (lineage, sent, at);
CREATE INDEX published_rotations_publisher ON published_rotations (publisher, at);
CREATE INDEX dedup_accepted ON dedup (accepted_at);
CREATE INDEX quarantine_id ON quarantine (item_id);
CREATE INDEX policies_kind ON policies (kind, subject) WHERE value IS NOT NULL;
CREATE INDEX rollups_order ON rollups (step, n);
CREATE INDEX enrolments_by_account ON enrolments (account, host_pubkey) WHERE account IS NOT NULL;
CREATE INDEX enrolments_purging ON enrolments (account, host_pubkey) WHERE authorized_by = 'purging' AND revoked_at IS NOT NULL;
