// Package state declares every kind of row in a store's state table. Each kind has a constant,
// whose comment describes its JSON value, and a line in [Kinds], which says what happens to it.
// [PolicyKinds] does the same for the policies table.
//
// Names and values are stored formats, which older releases must still read.
package state

// Kinds lists every kind of row. Restores and redacted backups take their rules from it.
var Kinds = []Kind{
	// name, release, restore, purge, redaction, malformed value
	{AwaitingMerge, "0.8.0", Newest, Keep, Keep, Strict},
	{StoreOrigin, "0.9.0", Newest, Keep, Keep, Strict},
	{AccessChange, "0.7.0", Newest, Keep, Keep, Strict},
	{IssuerKeys, "0.6.0", NeverBackup, Keep, Keep, Strict},
	{PendingHosts, "0.7.0", Newest, Remove, Keep, Strict},
	{LiftedDenials, "0.7.0", Union, Keep, Keep, AsMissing},
	{OffsiteMerged, "0.8.0", NewestIfIntact, Keep, Keep, AsMissing},
	{HoldsRecorded, "0.8.0", Newest, Keep, Keep, AsSet},

	{Decision, "0.8.0", Newest, Remove, Keep, AsSet},
	{DecisionIndex, "0.8.0", Newest, Keep, Keep, AsMissing},
	{FormerNames, "0.8.0", Newest, Remove, Keep, AsMissing},
	{RenamedKeys, "0.8.0", Newest, Remove, Keep, AsMissing},
	{SignInHosts, "0.10.0", Newest, Remove, Keep, AsMissing},
	{LegacyHost, "0.8.0", Newest, Remove, Keep, AsMissing},
	{Pairing, "0.8.0", Newest, Remove, Keep, AsMissing},
	{Presence, "0.13.0", Newest, Remove, Keep, AsMissing},
	{PresenceSummary, "0.13.0", Newest, Keep, Keep, AsMissing},
	{PurgeCursor, "0.7.0", Newest, Remove, Keep, AsMissing},
	{Refusals, "0.6.0", Newest, Remove, Keep, AsMissing},
	{Rejections, "0.7.0", Newest, Remove, Keep, AsMissing},

	{BackupsEncrypted, "0.6.0", Newest, Keep, Keep, AsSet},
	{BackupForHosts, "0.13.0", Newest, Keep, Keep, AsMissing},
	{BackupRecipients, "0.9.0", Newest, Keep, Keep, AsMissing},
	{BackupRetention, "0.10.0", Newest, Keep, Keep, AsMissing},
	{BackupsStopped, "0.11.0", Newest, Keep, Keep, AsMissing},
	{BackupWarnings, "0.8.0", Newest, Keep, Keep, AsMissing},
	{BadBackups, "0.6.0", Newest, Keep, Keep, AsMissing},
	{BucketDismissed, "0.9.0", Newest, Keep, Keep, AsMissing},
	{ConfigFile, "0.7.0", Extract, Keep, Remove, Fails},
	{Downloads, "0.12.0", Newest, Keep, Keep, AsMissing},
	{OffsiteMail, "0.12.0", Union, Keep, Remove, AsMissing},
	{OffsiteMailDismissed, "0.12.0", Newest, Keep, Keep, AsMissing},
	{OffsiteWriter, "0.8.0", Newest, Keep, Keep, Strict},
	{RestoredPaths, "0.6.0", Union, Keep, Keep, Fails},
	{StagingCopy, "0.10.0", Newest, Keep, Keep, AsMissing},

	{AlertLedger, "0.6.0", Newest, Keep, Keep, AsMissing},
	{AlertsNotified, "0.9.0", Newest, Keep, Keep, AsMissing},
	{Copied, "0.6.0", Newest, Keep, Keep, Fails},
	{ExpirySeen, "0.12.0", Newest, Keep, Keep, AsMissing},
	{Inherited, "0.13.0", Newest, Keep, Keep, AsMissing},
	{KeyMismatch, "0.9.0", Newest, Keep, Keep, AsMissing},
	{Probe, "0.8.0", Newest, Keep, Keep, AsSet},
	{PublicURL, "0.9.0", Newest, Keep, Keep, AsMissing},
	{RekeySeen, "0.13.0", Newest, Keep, Keep, AsMissing},
	{Serving, "0.6.0", Newest, Keep, Keep, AsMissing},

	{ClockJump, "0.6.0", Replaced, Keep, Keep, AsSet},
	{LastServed, "0.8.0", Newest, Keep, Keep, AsSet},
	{EvidenceMarker, "0.7.0", Newest, Keep, Keep, AsSet},
	{JobRequest, "0.6.0", Replaced, Keep, Keep, AsSet},
	{StatsCursor, "0.7.0", Newest, Keep, Keep, AsMissing},
	{SweepBacklog, "0.10.0", Newest, Keep, Keep, AsMissing},
	{TokenUsed, "0.8.0", Newest, Keep, Keep, AsMissing},
	{Uptime, "0.10.0", Newest, Keep, Keep, AsMissing},
}

// Rows that decide who is served.
const (
	// AwaitingMerge is a string that says why the store may lack the bucket's revocations. A relay
	// that writes to a bucket refuses hosts while the row exists. A merge removes it.
	AwaitingMerge = "awaiting-merge"
	// StoreOrigin is an admin.storeOrigin. If it is malformed, or says that the store has replaced
	// another, hosts are refused until the operator acknowledges store-replaced.
	StoreOrigin = "store-origin"
	// AccessChange is a relay.pendingAccess: the changes that the bucket lacks. A malformed one causes
	// a full upload.
	AccessChange = "access-change"
	// IssuerKeys is a jwks.savedKeySet. A restore must not bring back a withdrawn key. In a store
	// without a stored authority, even a malformed row shows that hosts need accounts, so a restore of
	// such a store keeps the issuer's name.
	IssuerKeys = "jwks"
	// PendingHosts is a list of relay.pendingHost, or null if that is empty. In a store without a
	// stored authority, even a malformed one is a sign that hosts need approval.
	PendingHosts = "pending-hosts"
	// LiftedDenials is a list of store.LiftedDenial. Without it, a merge keeps the denials.
	LiftedDenials = "lifted_denials"
	// OffsiteMerged is a backupjobs.mergedRecord, which lets a start skip the bucket's record.
	OffsiteMerged = "offsite-merged"
	// HoldsRecorded is true once the holds in the relay log are stored as policies.
	HoldsRecorded = "withheld-recorded"
)

// Rows about hosts and accounts.
const (
	// Decision is followed by a search term, "/" and a key, and is true. These rows index the approved
	// and rejected keys, and are rebuilt after a restore.
	Decision = "decided/"
	// DecisionIndex is a relay.decisionIndex: whether the Decision rows are complete.
	DecisionIndex = "decided-index"
	// FormerNames is followed by a key, and lists the names that it had.
	FormerNames = "former-names/"
	// RenamedKeys is followed by a folded name, and lists the keys that had it.
	RenamedKeys = "renamed-keys/"
	// SignInHosts is followed by a cloud key's thumbprint or a former host's fingerprint, and lists the
	// host keys whose PolicySignIns has it. Every restore and merge writes these rows again.
	SignInHosts = "sign-in/"
	// LegacyHost is followed by a key, and is a relay.legacyState.
	LegacyHost = "legacy-host/"
	// Pairing is followed by a key, and is a list of wire.PairSlot. Both hosts repeat their messages
	// until the pairing ends, so a restore or a rotation need not preserve it. 0.13.0 added "pool" and "deadline_ms".
	Pairing = "pairing "
	// Presence is followed by a key, and is a telemetry.PresenceRow.
	Presence = "presence/"
	// PresenceSummary is a telemetry.PresenceSummary.
	PresenceSummary = "presence-summary"
	// PurgeCursor is followed by an account, and is a relay.purgeCursor.
	PurgeCursor = "purge:"
	// Refusals is a telemetry.refusalList.
	Refusals = "refused-pushes"
	// Rejections is followed by a shard's two digits, and is a list of telemetry.Rejection.
	Rejections = "rejections-"
)

// Rows about backups and the bucket.
const (
	// BackupsEncrypted is true if the store requires encrypted backups.
	BackupsEncrypted = "backups_encrypted"
	// BackupForHosts is when the last backup for new hosts was attempted.
	BackupForHosts = "backup-for-hosts"
	// BackupRecipients is a digest of the last regular backup's recipients.
	BackupRecipients = "backup-recipients"
	// BackupRetention is the config.Retention of the last relay that started or reloaded.
	BackupRetention = "backup-retention"
	// BackupWarnings is a backupjobs.lastBackupRecord.
	BackupWarnings = "backup-warnings"
	// BackupsStopped is the time of the last backup when the operator acknowledged that no more are coming.
	BackupsStopped = "backups-stopped"
	// BadBackups maps file names to backupjobs.legacyFailure. Only releases before 0.8.0 write it.
	BadBackups = "bad-backups"
	// BucketDismissed is the result of admin.readBucketUse when the operator chose to have no bucket.
	BucketDismissed = "bucket-dismissed"
	// ConfigFile is the settings file in base64. Only a backup has it.
	ConfigFile = "config-file"
	// Downloads is an admin.downloadHistory. Acknowledging downloads-stopped empties it.
	Downloads = "downloads"
	// OffsiteMail is an offsite.Segments: the waiting mail in the bucket that the store has, or has had.
	// Without it, the relay merges that mail before it removes any. A restore takes the replaced
	// store's entries only if it keeps all of that store's mail.
	OffsiteMail = "offsite-mail"
	// OffsiteMailDismissed lists the generations of waiting mail that the operator has chosen to leave in the bucket.
	OffsiteMailDismissed = "offsite-mail-dismissed"
	// OffsiteWriter is an offsite.membership. Without it, the store is a new writer to the bucket.
	// A malformed one also makes the relay unhealthy until relay backup --take-over.
	OffsiteWriter = "offsite-writer"
	// RestoredPaths maps the used values of MBX_RELAY_RESTORE_FROM to their times. A restore
	// treats a store with a malformed one as damaged.
	RestoredPaths = "restored_paths"
	// StagingCopy is an admin.stagingRecord.
	StagingCopy = "staging-copy"
)

// Rows about health and alerts.
const (
	// AlertLedger is a health.Ledger: the kinds and subjects of the open alerts, without their text.
	// 0.9.0 added "episodes", 0.10.0 "failing", and 0.13.0 "away".
	AlertLedger = "alarm"
	// AlertsNotified maps each channel to the end of the newest unresolved delivery that it was
	// notified of.
	AlertsNotified = "alerts-notified"
	// Copied is when the store was reported to be a copy. No alert is sent until the pending ones are
	// marked for review.
	Copied = "copied"
	// ExpirySeen is a time. The operator has acknowledged mail-expiring for the hosts with a message
	// that was close to its expiry by then.
	ExpirySeen = "expiry-seen"
	// Inherited is an admin.inheritance. Only a staging copy has it.
	Inherited = "inherited"
	// KeyMismatch is the last admin.keyMismatch.
	KeyMismatch = "key-mismatch"
	// Probe is when the health monitor last tested a write.
	Probe = "probe"
	// PublicURL is a publicurl.record. 0.10.0 added "lasting".
	PublicURL = "public-url"
	// RekeySeen is the time of the last rekey whose unconfirmed hosts the operator has acknowledged.
	RekeySeen = "rekey-seen"
	// Serving is an admin.servingRecord. It exists while a relay serves an SQLite store.
	Serving = "serving"
)

// Rows about the clock and background work.
const (
	// ClockJump is a relay.clockJump. It exists from a jump until the relay trusts the clock again, and
	// nothing is deleted by age meanwhile.
	ClockJump = "clock"
	// LastServed is the heartbeat that a command replaced. A starting relay checks the clock against it
	// and then removes it. A malformed one counts as a clock jump.
	LastServed = "last_served"
	// EvidenceMarker is an embedded.marker. A malformed one means that the sink has lost events.
	EvidenceMarker = "evidence-marker"
	// JobRequest is followed by a job's name, and is a jobs.runRequest or only its reason. A restore
	// adds one for a backup.
	JobRequest = "job-wanted:"
	// StatsCursor is a telemetry.statsCursor.
	StatsCursor = "stats-cursor"
	// SweepBacklog is a relay.SweepBacklog. The next sweep that finishes removes it.
	SweepBacklog = "sweep-backlog"
	// TokenUsed is followed by an admin token's ID, and is when that was last used.
	TokenUsed = "token-used "
	// Uptime is a relay.uptime: the time that counts as a host's absence. A restore's new epoch voids it.
	// 0.13.0 added "has_presence".
	Uptime = "uptime"
)
