package config

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Setting declares one setting.
type Setting struct {
	Key        string   // in the file, with dots between levels; "" if it is only a variable
	Env        []string // the first one that is set is used
	flag       string
	value      value // type, bounds and destination
	def        string
	doc        string // help text; a word in backquotes names the flag's value
	secret     bool   // never shown, removed from the environment, and has a _FILE form
	noFile     bool   // the secret's _FILE form is a setting of its own
	rotates    bool   // the secret's _FILE form is read again while the process runs
	reloadable bool
	agreed     bool // replicas must have the same value, which they store and show
	protects   bool // being unset removes a protection, so an empty key in the file is an error
}

func (st Setting) name() string { return cmp.Or(st.Key, st.Env[0]) }

// variableNames returns every variable of the setting, in order of precedence.
func (st Setting) variableNames() []string {
	if st.secret && !st.noFile {
		return []string{st.Env[0], st.Env[0] + "_FILE"}
	}
	return st.Env
}

// Table returns a relay's settings, pointing into s.
func (s *Settings) Table() []Setting {
	return append([]Setting{
		{Key: "store_dir", Env: []string{"MBX_RELAY_DIR"}, flag: "store-dir", value: folder(&s.StoreDir), def: "~/.local/share/agentmbx-relay",
			doc: "`folder` of the store"},
		{Env: []string{EnvKey}, value: text(&s.Key, "the output of agentmbx relay keygen, or the contents of relay.key", requoteKey), secret: true,
			doc: "the relay's private key (default relay.key in the store's folder)"},
		{Env: []string{EnvRekeyFrom}, value: text(&s.RekeyFrom, "a key's fingerprint", wire.ParseFingerprint),
			doc: "if the store has this relay key, replace it with MBX_RELAY_KEY at the next start"},
		{Key: "port", Env: []string{"MBX_RELAY_PORT", "PORT"}, flag: "port", value: integer(&s.Port, 0, 65535), def: "7374",
			doc: "TCP `port` to listen on, 0 for any free one"},
		{Key: "bind", Env: []string{"MBX_RELAY_BIND"}, flag: "bind", value: text(&s.Bind, hostFormat, ParseHost), def: "127.0.0.1",
			doc: "`address` to listen on"},
		{Key: "tls_cert", Env: []string{"MBX_RELAY_TLS_CERT"}, flag: "tls-cert", value: optionalPath(&s.TLSCert), protects: true,
			doc: "PEM `file` with a certificate chain, to serve HTTPS; read again when it changes"},
		{Key: "tls_key", Env: []string{"MBX_RELAY_TLS_KEY"}, flag: "tls-key", value: optionalPath(&s.TLSKey), protects: true,
			doc: "PEM `file` with the certificate's key"},
		{Key: "trust_proxy", Env: []string{"MBX_RELAY_TRUST_PROXY"}, flag: "trust-proxy", value: proxyMode(&s.TrustProxy),
			doc: "`mode` for reading the client's address from a proxy header: xff (the last entry of X-Forwarded-For), cloudflare or real-ip"},
		{Key: "public_url", Env: []string{"MBX_RELAY_PUBLIC_URL"}, flag: "public-url", value: text(&s.PublicURL, urlFormat, ParseURL),
			doc: "`URL` where hosts reach this relay"},
		{Key: "check_public_url", Env: []string{"MBX_RELAY_CHECK_PUBLIC_URL"}, value: boolean(&s.CheckPublicURL), def: "true",
			doc: "request the public URL every 30 seconds, and report when it stops reaching this relay; also check a URL before it is announced"},
		{Key: "invite_links", Env: []string{"MBX_RELAY_INVITE_LINKS"}, value: boolean(&s.InviteLinks), def: "false",
			doc: "print a new invite as a link even if the output is not a terminal; needs the public URL"},
		{Key: "forget_after", Env: []string{"MBX_RELAY_FORGET_AFTER"}, value: retention(&s.ForgetAfter, "never"), def: "off", reloadable: true, agreed: true,
			doc: "forget hosts that were not seen for this long, unless they are blocked or have mail; outages do not count"},
		{Key: "init", Env: []string{"MBX_RELAY_INIT"}, flag: "init", value: boolean(&s.Platform.Init), def: "false",
			doc: "create a store on an empty Railway volume, despite MBX_REQUIRE_STORE, or despite the files or backups of an earlier one; no effect if there is a store, or a backup is being restored"},
		// Not MBX_RELAY_…, so that 0.12.0 still starts under this version's unit.
		{Env: []string{EnvRequireStore}, value: boolean(&s.RequireStore), def: "false",
			doc: "refuse to start if the store's folder has no store, as when its disk is missing, and require an explicit authority for a new store; `relay init` and the systemd unit set it"},
		{Key: "memory", Env: []string{"MBX_RELAY_MEMORY"}, flag: "memory", value: memorySize(&s.Memory.Bytes), reloadable: true,
			doc: "`size` of the memory that the relay must fit, such as 256MiB (default the container's limit, or 512MiB without one)"},
		logFormat(&s.LogFormat),
		{Key: "log_level", Env: []string{"MBX_LOG_LEVEL"}, value: choice(&s.LogLevel, "debug", "info", "warn", "error"), def: "info", reloadable: true,
			doc: "least severe lines to log; debug adds one for each request"},

		{Env: []string{EnvDatabaseURL}, value: databaseURL(&s.DatabaseURL), secret: true, rotates: true,
			doc: "PostgreSQL database that replicas share; requires MBX_RELAY_KEY (default SQLite in the store's folder)"},
		{Env: []string{"MBX_RELAY_DATABASE_DIRECT_URL"}, value: databaseURL(&s.DatabaseDirectURL), secret: true, rotates: true,
			doc: "the same database without PgBouncer, used only to listen for notifications"},

		{Key: "backup.dir", Env: []string{"MBX_BACKUP_DIR"}, flag: "backup-dir", value: backupFolder(&s.BackupDir),
			doc: "`folder` of the backups (default backups in the store's folder)"},
		{Key: "backup.schedule", Env: []string{"MBX_BACKUP_SCHEDULE"}, value: schedule(&s.BackupSchedule), def: "17 3 * * *", reloadable: true, agreed: true,
			doc: "when to take a backup, in UTC by default"},
		{Key: "backup.keep", Env: []string{"MBX_BACKUP_KEEP"}, value: integer(&s.BackupKeep, 1, 1000), def: "7", reloadable: true, agreed: true,
			doc: "number of scheduled backups to keep, and of unscheduled ones"},
		{Key: "backup.keep_daily", Env: []string{"MBX_BACKUP_KEEP_DAILY"}, value: dayCount(&s.BackupKeepDaily, 1000), def: "0", reloadable: true, agreed: true,
			doc: "also keep the last backup of each of this many days, in the schedule's time zone"},
		{Key: "backup.age_recipient", Env: []string{EnvRecipient}, value: recipients(&s.AgeRecipient), protects: true, agreed: true,
			doc: "encrypt backups to these recipients (default those of the age identity, unless unencrypted backups are allowed)"},
		{Env: []string{EnvIdentity}, value: identities(&s.AgeIdentity), secret: true, noFile: true,
			doc: "age identity that decrypts backups, for restores and drills"},
		{Key: "backup.age_identity_file", Env: []string{"MBX_BACKUP_AGE_IDENTITY_FILE"}, value: optionalPath(&s.AgeIdentityFile),
			doc: "file with the age identity"},
		{Key: "backup.allow_unencrypted", Env: []string{"MBX_BACKUP_ALLOW_UNENCRYPTED"}, value: boolean(&s.AllowUnencrypted), def: "false",
			doc: "allow unencrypted backups in a bucket, or of a store whose earlier backups were encrypted"},
		{Key: "backup.compress", Env: []string{"MBX_BACKUP_COMPRESS"}, value: boolean(&s.BackupCompress), def: "false",
			doc: "compress encrypted backups, which 0.12.0 then cannot read"},
		{Key: "drill.schedule", Env: []string{"MBX_DRILL_SCHEDULE"}, value: schedule(&s.DrillSchedule), def: "43 4 * * 0", reloadable: true, agreed: true,
			doc: "when to run a drill (a trial restore), in UTC by default"},
		{Key: "restore_from", Env: []string{"MBX_RELAY_RESTORE_FROM"}, value: backupSource(&s.RestoreFrom),
			doc: "backup to restore at the next start, once per value; to repeat a value, append @2, then @3"},
		{Env: []string{"MBX_RELAY_RESTORE_FORCE"}, value: forceNumber(&s.RestoreForce),
			doc: "let a restore at start-up replace a damaged store, as --force does; on SQLite, each value works once, and the refusal gives the next"},
		{Key: "restore_if_empty", Env: []string{"MBX_RELAY_RESTORE_IF_EMPTY"}, value: boolean(&s.RestoreIfEmpty), def: "false",
			doc: "if there is no store, restore the newest good backup in the bucket"},

		{Key: "backup.url", Env: []string{"MBX_BACKUP_URL"}, value: bucketURL(&s.BackupURL), protects: true, agreed: true,
			doc: "bucket for off-site backups and revocations"},
		{Key: "backup.read_only", Env: []string{"MBX_BACKUP_READ_ONLY"}, value: boolean(&s.S3.ReadOnly), def: "false", agreed: true,
			doc: "restore from the bucket, but never write to it; for a rehearsal or a staging copy"},
		{Key: "staging", Env: []string{"MBX_RELAY_STAGING"}, value: boolean(&s.Staging), def: "false",
			doc: "with `backup.read_only`: this is a lasting copy, which stays healthy and uses its alert channels and heartbeat URL even if they may be production's"},
		{Key: "backup.append_only", Env: []string{"MBX_BACKUP_APPEND_ONLY"}, value: boolean(&s.S3.AppendOnly), def: "false", agreed: true,
			doc: "never delete from the bucket; for Object Lock, or credentials that may not delete"},
		{Key: "backup.waiting_mail", Env: []string{"MBX_BACKUP_WAITING_MAIL"}, value: choice(&s.WaitingMail, "on", "off", "auto"), def: "auto",
			doc: "keep a copy of queued and held mail in the bucket; `auto` does so unless the bucket is append-only, and a relay on PostgreSQL never does"},
		{Key: "s3.endpoint", Env: []string{"AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"}, value: checked(&s.S3.Endpoint, "https://HOST[:PORT]", nil),
			doc: "the bucket's server (default Amazon S3); `http://` also works, without TLS"},
		{Key: "s3.region", Env: []string{"AWS_REGION", "AWS_DEFAULT_REGION"}, value: checked(&s.S3.Region, "a region, or auto", nil),
			doc: "region of the bucket (default discovered from the server)"},
		{Key: "s3.url_style", Env: []string{"AWS_S3_URL_STYLE"}, value: checked(&s.S3.URLStyle, "path or virtual", nil),
			doc: "whether the bucket's name goes in the path or the host name (default virtual, where the names allow it)"},
		{Key: "s3.ca_bundle", Env: []string{"AWS_CA_BUNDLE"}, value: optionalPath(&s.S3.CABundle),
			doc: "PEM file with certificate authorities to trust for the bucket, in addition to the system's"},
		{Key: "s3.access_key_id", Env: []string{"AWS_ACCESS_KEY_ID"}, value: checked(&s.S3.AccessKeyID, "text", nil), secret: true, rotates: true,
			doc: "access key ID for the bucket"},
		{Key: "s3.secret_access_key", Env: []string{"AWS_SECRET_ACCESS_KEY"}, value: checked(&s.S3.SecretAccessKey, "text", nil), secret: true, rotates: true,
			doc: "secret access key for the bucket"},
		{Key: "s3.session_token", Env: []string{"AWS_SESSION_TOKEN"}, value: checked(&s.S3.SessionToken, "text", nil), secret: true, rotates: true,
			doc: "session token, for temporary credentials"},

		{Key: "authority", Env: []string{"MBX_RELAY_AUTHORITY"}, value: choice(&s.Accounts.Authority, relay.AuthorityHostKey, relay.AuthorityApproval, relay.AuthorityJWKS), def: relay.AuthorityHostKey, protects: true, agreed: true,
			doc: "host-key: any host that can reach the relay may enrol; approval: a host needs the operator's approval or an invite; jwks: a host needs an account token; if unset, the authority that the store remembers applies"},
		{Key: "issuer", Env: []string{"MBX_RELAY_ISSUER"}, value: trustedURL(&s.Accounts.Issuer, false), agreed: true,
			doc: "URL of the accounts issuer, spelled exactly as in its tokens"},
		{Key: "jwks_url", Env: []string{"MBX_RELAY_JWKS_URL"}, value: trustedURL(&s.Accounts.JWKSURL, true),
			doc: "the issuer's public keys (default /.well-known/jwks.json at the issuer, then discovery); setting it turns discovery off"},
		{Key: "extra_audiences", Env: []string{"MBX_RELAY_EXTRA_AUDIENCES"}, value: audiences(&s.Accounts.ExtraAudiences), agreed: true,
			doc: "audiences that a token may have in addition to the relay's public URL"},
		{Key: "deny_url", Env: []string{"MBX_RELAY_DENY_URL"}, value: trustedURL(&s.Accounts.DenyURL, true),
			doc: "the issuer's deny list, fetched every minute"},

		{Key: "admin.listen", Env: []string{"MBX_ADMIN_LISTEN"}, value: listener(&s.Admin.Listen),
			doc: "address of the admin API"},
		{Key: "admin.token_sha256", Env: []string{"MBX_ADMIN_TOKEN_SHA256"}, value: tokenHash(&s.Admin.Token), secret: true, reloadable: true,
			doc: "hash of the admin token with full access"},
		{Key: "admin.readonly_token_sha256", Env: []string{"MBX_ADMIN_READONLY_TOKEN_SHA256"}, value: tokenHash(&s.Admin.ReadOnlyToken), secret: true, reloadable: true,
			doc: "hash of the read-only admin token"},
		{Key: "admin.tls_cert", Env: []string{"MBX_ADMIN_TLS_CERT"}, value: optionalPath(&s.Admin.TLSCert),
			doc: "PEM certificate, read again when it changes; required unless the address is loopback or admin.trust_proxy is set"},
		{Key: "admin.tls_key", Env: []string{"MBX_ADMIN_TLS_KEY"}, value: optionalPath(&s.Admin.TLSKey),
			doc: "PEM key of the certificate"},
		{Key: "admin.trust_proxy", Env: []string{"MBX_ADMIN_TRUST_PROXY"}, value: proxyMode(&s.Admin.TrustProxy),
			doc: "serve the admin API behind a proxy that provides TLS, and read the client's address from that proxy's header"},

		{Key: "metrics.serve", Env: []string{"MBX_METRICS"}, value: choice(&s.Metrics.Serve, metricsToken, MetricsOpen, metricsAdmin, MetricsOff), def: metricsToken,
			doc: "token: serve GET /metrics on the admin API, and on the relay's port if a metrics token is set; open: on the relay's port even without one; admin: on the admin API only"},
		{Key: "metrics.token_sha256", Env: []string{"MBX_METRICS_TOKEN_SHA256"}, value: tokenHash(&s.Metrics.Token), protects: true, secret: true, reloadable: true,
			doc: "hash of the bearer token required for metrics on the relay's port"},
		{Key: "alerts", Env: []string{"MBX_ALERTS"}, value: document(&s.Alerts.JSON), secret: true, reloadable: true,
			doc: "alert channels and rules"},
		{Key: "heartbeat_url", Env: []string{"MBX_HEARTBEAT_URL"}, value: heartbeatURL(&s.HeartbeatURL), secret: true, reloadable: true,
			doc: "URL to call every 30 seconds while the relay works, so that an outside service notices when it is not"},

		{Key: "evidence", Env: []string{"MBX_EVIDENCE"}, value: boolean(&s.Evidence.On), def: "off", agreed: true,
			doc: "record the relay's activity as evidence events"},
		{Key: "evidence_sink", Env: []string{"MBX_EVIDENCE_SINK"}, value: choice(&s.Evidence.Sink, InSQLite, ToJSONL, ToClickHouse), def: InSQLite, agreed: true,
			doc: "where events go: evidence.db or evidence.jsonl in the store's folder, or ClickHouse"},
		{Key: "evidence_keep", Env: []string{"MBX_EVIDENCE_KEEP"}, value: retention(&s.Evidence.Keep), def: "90d", agreed: true,
			doc: "how long to keep events in the store's folder; off keeps them forever"},
		{Key: "evidence_clickhouse_dsn", Env: []string{"MBX_EVIDENCE_CLICKHOUSE_DSN"}, value: clickHouseDSN(&s.Evidence.ClickHouse), secret: true, rotates: true,
			doc: "HTTP interface of the ClickHouse server"},
	}, limitRows(&s.Limits)...)
}

func logFormat(to *string) Setting {
	return Setting{Key: "log_format", Env: []string{"MBX_LOG_FORMAT"}, value: choice(to, "text", "json"), def: "text",
		doc: "text on stderr, or JSON on stdout"}
}

// limitRows returns a row for each limit. The limit's name gives its unit.
func limitRows(l *relay.Limits) (rows []Setting) {
	for _, f := range relay.LimitFields(l) {
		st := Setting{Key: "limits." + f.Name, Env: []string{"MBX_RELAY_LIMIT_" + strings.ToUpper(f.Name)},
			value: integer(f.Value, f.Min, f.Max), def: strconv.FormatInt(f.Default, 10), reloadable: true, agreed: true, doc: f.Doc}
		switch {
		case f.Name == "retention_days":
			st.Env = append([]string{"MBX_RELAY_RETENTION_DAYS"}, st.Env...)
			st.value = wholeUnits(f.Value, f.Min, f.Max, 24*time.Hour, "days")
		case strings.HasSuffix(f.Name, "_s"):
			st.value = wholeUnits(f.Value, f.Min, f.Max, time.Second, "seconds")
		case strings.Contains(f.Name, "_bytes"):
			st.value = size(f.Value, f.Min, f.Max, 1, "bytes")
		}
		if slices.Contains(derivedLimits, f.Name) {
			st.def, st.agreed, st.doc = "", false, f.Doc+" (default derived from [memory](memory.md))"
		}
		rows = append(rows, st)
	}
	return rows
}

// Table returns the settings of "agentmbx evidence", pointing into s.
func (s *EvidenceSettings) Table() []Setting {
	r := &s.Relay
	timed := func(name string, to *time.Duration, b evidence.Bound[time.Duration], doc string) Setting {
		return Setting{Env: []string{name}, value: duration(to, b.Least, b.Most), def: display.Duration(b.Default), doc: doc}
	}
	counted := func(name string, to *int, b evidence.Bound[int], doc string) Setting {
		return Setting{Env: []string{name}, value: integer(to, b.Least, b.Most), def: strconv.Itoa(b.Default), doc: doc}
	}
	return []Setting{
		{Env: []string{"IBEX_ENV"}, value: word(&s.Env),
			doc: "name of this environment; required by `evidence relay`"},
		{Env: []string{"IBEX_RELAY_ENABLED"}, value: boolean(&s.Enabled), def: "false",
			doc: "if false, `evidence relay` checks its settings and exits"},
		{Env: []string{"IBEX_RELAY_SOURCE"}, value: choice(&s.Source, inPostgres, InSQLite), def: inPostgres,
			doc: "where the outbox is"},
		{Env: []string{"IBEX_RELAY_SINK"}, value: choice(&s.Sink, ToClickHouse, ToJSONL, InSQLite), def: ToClickHouse,
			doc: "where events go"},
		{Env: []string{"IBEX_RELAY_POSTGRES_DSN"}, value: postgresDSN(&s.PostgresDSN), secret: true, rotates: true,
			doc: "PostgreSQL outbox, for relays and operators"},
		{Env: []string{"IBEX_APP_POSTGRES_DSN"}, value: postgresDSN(&s.AppDSN), secret: true,
			doc: "PostgreSQL outbox, for `evidence put` and `evidence session`"},
		{Env: []string{"IBEX_ADMIN_POSTGRES_DSN"}, value: postgresDSN(&s.AdminDSN), secret: true,
			doc: "PostgreSQL outbox, for `evidence migrate`"},
		{Env: []string{"IBEX_RELAY_CLICKHOUSE_DSN"}, value: clickHouseDSN(&s.ClickHouse), secret: true, rotates: true,
			doc: "HTTP interface of the ClickHouse sink"},
		{Env: []string{"IBEX_RELAY_SQLITE_PATH"}, value: path(&s.SQLitePath),
			doc: "SQLite file of the outbox, the sink, or both"},
		{Env: []string{"IBEX_RELAY_JSONL_PATH"}, value: path(&s.JSONLPath),
			doc: "file of the JSON lines sink"},
		{Env: []string{"IBEX_RELAY_JSONL_MIB"}, value: size(&s.JSONLMiB, 1, 10240, 1<<20, "MiB"), def: strconv.Itoa(sink.JSONLSize >> 20),
			doc: "size at which the JSON lines file is rotated"},
		timed("IBEX_RELAY_POLL_INTERVAL", &r.PollInterval, evidence.PollIntervals, "pause when the outbox is empty"),
		counted("IBEX_RELAY_BATCH_SIZE", &r.BatchSize, evidence.BatchSizes, "events claimed per batch"),
		counted("IBEX_RELAY_MAX_ATTEMPTS", &r.MaxAttempts, evidence.MaxAttempts, "attempts after which an event is poison"),
		timed("IBEX_RELAY_RECOVER_AFTER", &r.RecoverAfter, evidence.RecoverAfters, "age at which a claim counts as abandoned"),
		timed("IBEX_RELAY_OPERATION_TIMEOUT", &r.OperationTimeout, evidence.OperationTimeouts, "time limit of one batch"),
		timed("IBEX_RELAY_ERROR_BACKOFF", &r.ErrorBackoff, evidence.ErrorBackoffs, "pause after a failed batch; doubles, up to 1m"),
		timed("IBEX_SHUTDOWN_TIMEOUT", &r.ShutdownTimeout, evidence.ShutdownTimeouts, "time to finish the current batch and close connections"),
		{Env: []string{"IBEX_RELAY_LISTEN"}, value: listener(&s.Listen), def: "127.0.0.1:7385",
			doc: "address of `/health`, `/ready` and `/metrics`"},
		logFormat(&s.LogFormat),
	}
}
