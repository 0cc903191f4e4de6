package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// This file declares every kind of condition, in the order of the runbook. No other program file
// spells an ID: code that tests for a condition uses its entry.
//
// To add a condition, declare it here, and either return it from a check in package service or
// pass it to Registry.Report. Then run make docs.

// AcknowledgeHelp is the help of the command that acknowledges a condition. It names every kind
// that has [Kind.Acknowledge].
const AcknowledgeHelp = `End the condition recovery-degraded, once you have checked what the restore may have
lost. End store-replaced to keep the new store, without the earlier one's revocations,
approvals and queued mail. End bucket-unset to stay without a bucket, and backups-stopped or
downloads-stopped if you have stopped them on purpose. End mail-expiring to let the reported
mail expire; other hosts' mail raises it again. End bucket-mail-kept to go on without the
waiting mail that only the bucket has. End key-unconfirmed or key-refused to stop waiting for
hosts after a rekey. Other conditions end when their cause is repaired, and cannot be
acknowledged while they are active.

An alert stays open until what failed has succeeded, even after a restart. If that will not
happen, give the ID of its condition to resolve it, or alert-unconfirmed to resolve all that
this notice lists.`

// Values of Kind.Hint that several kinds share.
const (
	hintBackUp       = "b takes a backup now"
	hintVerify       = "v verifies a backup again; b takes another"
	hintResolveAlert = "a marks an alert as delivered; s resends it"
)

const acknowledgeRekey = "This ends the report until the next rekey. A host that has not confirmed the key still gets no mail."

func rerunHint(job string) string {
	return "enter shows a run; fix the cause, then n runs the " + job + " again"
}

// Serving hosts.
var (
	ListenerFailing = declare(Kind{ID: "listener-failing", Severity: Critical,
		Summary: "the relay does not respond on its own port", Next: "check the firewall and the machine's load, and restart the relay if it lasts",
		Causes: []*Kind{PublicURLFailing}})
	AcceptFailing = declare(Kind{ID: "accept-failing", Severity: Critical, Expires: time.Hour,
		Summary: "a listener cannot accept connections", Next: "check the machine's memory and network",
		Causes: []*Kind{ListenerFailing, PublicURLFailing}})
	NoDescriptors = declare(Kind{ID: "no-file-descriptors", Severity: Critical,
		Summary: "the relay has run out of file descriptors, so new connections wait", Next: "raise the limit on open files, or limit connections at the proxy",
		Causes: []*Kind{ListenerFailing, AcceptFailing, PublicURLFailing, HeartbeatURL, BucketFailing, BackupFolder}})
	RequestFailing = declare(Kind{ID: "request-failing", Severity: Critical, FollowsStore: true, Expires: time.Hour,
		Summary: "requests fail with an internal error", Next: "fix the cause, or report it with the relay's log"})
	MemoryShort = declare(Kind{ID: "memory-short", Severity: Warning, HostCaused: true,
		Summary: "the memory budget has been used up for two minutes", Next: "raise MBX_RELAY_MEMORY, or block the host that causes the load", Docs: "docs/reference/memory.md#when-memory-is-short",
		Finding: relay.FindingMemoryShort})
	Overloaded = declare(Kind{ID: "overloaded", Severity: Notice, HostCaused: true,
		Summary: "requests have queued for two minutes, so some are refused and mail is delayed",
		Next:    "give the relay more cores or a faster disk, or block the host that causes the load", Docs: "docs/reference/limits.md#past-capacity"})
	LockSaturated = declare(Kind{ID: "write-lock-saturated", Severity: Notice, Shared: true, HostCaused: true,
		Summary: "the database's write lock has been held nine tenths of the time for two minutes, so another replica would not speed up mail",
		Next:    "if mail is delayed, move the database closer to the replicas, or give it a faster processor or disk", Docs: "docs/operate/replicas.md#would-another-replica-help"})
	Maintenance = declare(Kind{ID: "maintenance", Severity: Warning, Shared: true, Alert: alert.KindMaintenance, AlertAfter: promptly,
		Summary: "maintenance mode is on: new mail is refused", Next: "run agentmbx relay admin maintenance off", Docs: "docs/operate/queues.md#pause-new-mail",
		Finding: relay.FindingMaintenance,
		Screen:  ScreenMaintenance, Hint: "m turns maintenance mode off"})
	QueueFull = declare(Kind{ID: "queue-full", Severity: Warning, Shared: true, Private: true, HostCaused: true, Alert: alert.KindQueueFull, AlertAfter: promptly,
		Summary: "a queue, sender or account is near its quota", Next: "see agentmbx relay admin quotas", Docs: "docs/operate/queues.md#change-a-quota",
		Screen: ScreenFullQueue})
	MailExpiring = declare(Kind{ID: "mail-expiring", Severity: Notice, Shared: true, Private: true, HostCaused: true, InStatus: true,
		Summary: "uncollected mail is close to its expiry", Ended: "the mail has expired, or was collected or held, or you revoked its host or acknowledged the notice",
		Next:        "bring each host online, or run agentmbx relay admin conditions acknowledge mail-expiring to let the mail expire, after which its senders can resend it",
		Docs:        "docs/operate/queues.md#a-host-is-away-for-long",
		Screen:      ScreenExpiringMail,
		Acknowledge: "This ends the notice for these hosts until the reported mail has gone. That mail still expires."})
	HostAway = declare(Kind{ID: "host-away", Severity: Notice, Shared: true, Private: true, HostCaused: true, InStatus: true, Alert: alert.KindHostAway,
		AlertAfter: time.Minute, // so that hosts that go together share the alert
		Summary:    "a watched host is offline", Ended: "it has returned or left, or you have revoked it, or changed or removed its mark",
		Next: "check the machine and its daemon, or end the watch with agentmbx relay admin hosts unwatch NAME", Docs: "docs/operate/monitor.md#watch-a-host",
		Screen: ScreenAwayHosts, Hint: "check the machine and its daemon; W ends the watch"})
	KeyUnconfirmed = declare(Kind{ID: "key-unconfirmed", Severity: Notice, Shared: true, Private: true, HostCaused: true, InStatus: true, AlertAfter: time.Hour,
		Summary: "some hosts have not collected mail since the relay's key was changed", Ended: "they have collected mail, or you revoked them or acknowledged the notice",
		Next:   "have their owners confirm the new key, or run agentmbx relay admin conditions acknowledge key-unconfirmed",
		Docs:   "docs/operate/relay-key.md#confirm-the-new-key",
		Screen: ScreenUnconfirmedHosts, Hint: "these hosts get no mail until their owners confirm the new key",
		Acknowledge: acknowledgeRekey})
	KeyRefused = declare(Kind{ID: "key-refused", Severity: Warning, Shared: true, Private: true,
		Summary: "no host has collected mail since the relay's key was changed",
		Next:    "have a host's owner confirm the new key, or run agentmbx relay admin conditions acknowledge key-refused",
		Docs:    "docs/operate/relay-key.md#confirm-the-new-key",
		Screen:  ScreenUnconfirmedHosts, Hint: "these hosts get no mail until their owners confirm the new key",
		Acknowledge: acknowledgeRekey})
	Certificate = declare(Kind{ID: "certificate", Severity: Warning, Alert: alert.KindCertificate, AlertAfter: promptly,
		Summary: "the TLS certificate expires soon", Next: "replace its files", Docs: "docs/deploy/proxy.md#tls-without-a-proxy"})
	CertificateInvalid = declare(Kind{ID: "certificate-invalid", Severity: Critical, Alert: alert.KindCertificate, AlertAfter: promptly,
		Summary: "the TLS certificate is invalid, so hosts cannot connect", Next: "replace its files, or correct the clock", Docs: "docs/deploy/proxy.md#tls-without-a-proxy",
		Causes: []*Kind{PublicURLFailing}})
	PublicURLFailing = declare(Kind{ID: "public-url-failing", Severity: Critical, FollowsStore: true, AlertAfter: 20 * time.Second,
		Summary: "the public URL no longer reaches this relay", Next: "check the proxy, the DNS record and the certificate", Docs: "docs/reference/health.md#the-public-url"})
)

// The store.
var (
	StoreFailing = declare(Kind{ID: "store-failing", Severity: Critical, BlocksAlerts: true,
		Summary: "the store cannot be written or read", Next: "repair the disk or the database; restart the relay only if you change a setting or replace the store",
		FailsStore: true})
	StoreDamaged = declare(Kind{ID: "store-damaged", Severity: Critical, Alert: alert.KindStoreDamaged, AlertAfter: promptly,
		Summary: "the database is damaged", Next: "run agentmbx relay restore latest --restart --force", Docs: "docs/troubleshoot/disk.md#the-database-is-damaged",
		Finding: relay.FindingStoreDamaged, FailsStore: true, Causes: []*Kind{StoreFailing},
		Screen: ScreenRestore})
	StoreFull = declare(Kind{ID: "store-full", Severity: Critical, Shared: true, Alert: alert.KindStoreFull, AlertAfter: promptly,
		Summary: "the disk is nearly full: new mail is refused", Next: "free some space", Docs: "docs/troubleshoot/disk.md#the-disk-is-full",
		Finding: relay.FindingStoreFull, FailsStore: true, Causes: []*Kind{StoreFailing, DiskLow, StoreWillNotFit, BackupSpace, BackupFolder}})
	DiskLow = declare(Kind{ID: "disk-low", Severity: Notice, Shared: true, Alert: alert.KindDiskLow, AlertAfter: promptly,
		Summary: "free disk space is low", Next: "free some space, or enlarge the disk", Docs: "docs/troubleshoot/disk.md#the-disk-is-full"})
	StoreWillNotFit = declare(Kind{ID: "store-will-not-fit", Severity: Warning, Private: true, HostCaused: true, AlertAfter: time.Minute,
		Summary: "the store's volume will soon be too small", Next: "enlarge the volume, or lower MBX_BACKUP_KEEP, MBX_BACKUP_KEEP_DAILY or MBX_RELAY_RETENTION_DAYS",
		Docs: "docs/operate/monitor.md#plan-disk-space"})
	StoreOnShare = declare(Kind{ID: "store-on-share", Severity: Notice, Private: true, InStatus: true,
		Summary: "the store is on a network share", Next: "move it to a local disk and set MBX_RELAY_DIR", Docs: "docs/troubleshoot/disk.md#network-shares"})
	StoreGone = declare(Kind{ID: "store-gone", Severity: Critical, FollowsStore: true, BlocksAlerts: true,
		Summary: "the store was moved, deleted or replaced",
		Next:    "put the store back and restart the relay, or restore a backup with MBX_RELAY_RESTORE_FROM",
		Docs:    "docs/operate/restore.md",
		Finding: relay.FindingStoreGone})
	HeartbeatStale = declare(Kind{ID: "heartbeat-stale", Severity: Critical, FollowsStore: true, BlocksAlerts: true,
		Summary: "no recent heartbeat was written to the store", Next: "check the relay's log and the disk",
		Finding: relay.FindingHeartbeatStale})
	Stopped = declare(Kind{ID: "stopped", Severity: Warning, Shared: true,
		Summary: "the relay is stopped", Next: display.Advice("start it when hosts should be served again", "check the deployment's log, then redeploy")})
	SweepHeld = declare(Kind{ID: "sweep-held", Severity: Warning, Shared: true, Alert: alert.KindSweepStopped, AlertAfter: promptly, AlertSubject: "sweep",
		Summary: "the sweep is held after a clock jump", Next: "check the clock", Docs: "docs/troubleshoot/README.md#the-clock-jumped",
		Finding: relay.FindingSweepHeld, Causes: []*Kind{DownloadsStopped}, // the clock has jumped
		Screen: ScreenSweepRuns, Hint: rerunHint("sweep")})
	RestoreFromFailed = declare(Kind{ID: "restore-from-failed", Severity: Warning, Private: true, AlertAfter: promptly,
		Summary: "the restore at start-up failed, so the relay serves its earlier store", Next: "correct or unset MBX_RELAY_RESTORE_FROM",
		Docs: "docs/reference/recovery.md#if-the-restore-fails"})
	RecoveryDegraded = declare(Kind{ID: "recovery-degraded", Severity: Critical, Shared: true, Private: true,
		Summary: "a restore could not recover everything", Next: "check the revocations and blocks, then run agentmbx relay admin conditions acknowledge recovery-degraded",
		Docs:        "docs/operate/restore.md#a-degraded-recovery",
		Acknowledge: "This ends the condition. First check the revocations and blocks in Hosts (3)."})
)

// Replicas on PostgreSQL.
var (
	DatabaseUnavailable = declare(Kind{ID: "database-unavailable", Severity: Critical, FollowsStore: true, BlocksAlerts: true,
		Summary: "the database is down, read-only or busy", Next: "repair it; replicas recover without a restart", Docs: "docs/operate/replicas.md#troubleshoot",
		Finding: relay.FindingDatabaseUnavailable})
	DatabaseLogin = declare(Kind{ID: "database-login", Severity: Critical, FollowsStore: true,
		Summary: "the database rejects new connections", Next: "restore the role's access, or correct MBX_RELAY_DATABASE_URL and restart the replica; a new password in MBX_RELAY_DATABASE_URL_FILE needs no restart"})
	StoreReplaced = declare(Kind{ID: "store-replaced", Severity: Critical, Shared: true,
		Summary: "a new store has replaced an earlier one and lacks its revocations, so hosts are refused",
		Next: display.Advice("stop all replicas and restore a backup", "restore a backup with MBX_RELAY_RESTORE_FROM") +
			", or keep the new store with agentmbx relay admin conditions acknowledge store-replaced",
		Docs:        "docs/operate/replicas.md#if-the-database-is-lost",
		Causes:      []*Kind{PublicURLFailing, BackupFailed},
		Acknowledge: "This keeps the new store. Hosts that the earlier one had revoked can enrol again."})
	NoLeader = declare(Kind{ID: "no-leader", Severity: Critical, FollowsStore: true, BlocksAlerts: true,
		Summary: "no replica is the leader, so backups, sweeps and alerts are not running", Next: "check that replicas can write to the database",
		Screen: ScreenReplicas})
	ReplicaMismatch = declare(Kind{ID: "replica-mismatch", Severity: Critical, Shared: true, Private: true,
		Summary: "replicas disagree on a setting", Next: "give every replica the same value, then reload or restart it", Docs: "docs/operate/replicas.md#change-settings",
		Screen: ScreenReplicas})
	ReplicaSilent = declare(Kind{ID: "replica-not-reporting", Severity: Critical, Shared: true, FollowsStore: true,
		Summary: "a running replica has stopped reporting its health", Next: "check its log, and restart it",
		Screen: ScreenReplicas})
	NoBucket = declare(Kind{ID: "replicas-without-bucket", Severity: Warning, Shared: true, Private: true,
		Summary: "the replicas have no bucket, so each backup is only on the disk of the replica that took it", Next: "set MBX_BACKUP_URL", Docs: "docs/operate/offsite.md"})
	ClockSkew = declare(Kind{ID: "clock-skew", Severity: Warning,
		Summary: "this replica's clock differs from the database's", Next: "correct the wrong clock",
		Finding: relay.FindingClockSkew,
		Screen:  ScreenReplicas})
	ClockWrong = declare(Kind{ID: "clock-wrong", Severity: Critical,
		Summary: "this replica's clock is over five minutes from the database's, so it may refuse every host", Next: "correct the wrong clock",
		Finding: relay.FindingClockWrong,
		Screen:  ScreenReplicas})
)

// Access.
var (
	AuthorityConflict = declare(Kind{ID: "authority-conflict", Severity: Critical, Private: true,
		Summary: "this process disagrees with the stored authority", Next: "give every replica the same MBX_RELAY_AUTHORITY, and restart this one", Docs: "docs/operate/replicas.md#change-the-authority"})
	AuthorityRemembered = declare(Kind{ID: "authority-remembered", Severity: Notice, Private: true, InStatus: true,
		Summary: "the authority is not set, so the stored one applies", Next: "set MBX_RELAY_AUTHORITY", Docs: "docs/operate/access.md#if-the-setting-is-lost"})
	AuthorityUnconfirmed = declare(Kind{ID: "authority-unconfirmed", Severity: Warning, Private: true,
		Summary: "the relay may have been private before its upgrade, so it restricts who may enrol", Next: "set MBX_RELAY_AUTHORITY to that authority, or to host-key for an open relay, and restart",
		Docs: "docs/CHANGELOG.md#confirm-who-may-enrol"})
	SettingMisspelt = declare(Kind{ID: "setting-misspelt", Severity: Warning, Private: true,
		Summary: "the variable of the authority, the relay key, an age key or the bucket is misspelt", Next: "correct the variable, and restart the relay",
		Docs: "docs/operate/configuration.md#misspelt-variables"})
	EnrolmentReview = declare(Kind{ID: "enrolment-review", Severity: Notice, Shared: true, Private: true, InStatus: true,
		Summary: "some hosts enrolled without approval", Next: "approve or revoke each in agentmbx relay admin hosts pending --state unreviewed", Docs: "docs/operate/access.md#change-the-authority",
		Screen: ScreenUnreviewedHosts, Hint: "a approves a host; to revoke it, use Hosts (3)"})
	EnrolmentPending = declare(Kind{ID: "enrolment-pending", Severity: Notice, Shared: true, Alert: alert.KindEnrolmentPending, AlertAfter: promptly,
		Summary: "a host is waiting for approval", Next: "approve or reject it", Docs: "docs/operate/access.md#approve-a-host",
		Screen: ScreenPendingHosts, Hint: "a approves a host; x rejects it"})
	TokenExpiring = declare(Kind{ID: "admin-token-expiring", Severity: Notice, Shared: true, Private: true, AlertAfter: promptly, InStatus: true,
		Summary: "an admin token that is in use, or the last with full access, expires within 14 days, or has just expired", Next: "give its holder a new token, and revoke this one with --keep-descendants",
		Docs:   "docs/operate/admin.md#a-token-for-cron",
		Screen: ScreenTokens, Hint: "create a new token for its holder, then revoke this one"})
	IssuerUnusable = declare(Kind{ID: "issuer-unusable", Severity: Critical,
		Summary: "new hosts are refused: the keys of the accounts issuer are too old", Next: "check that the relay can reach the issuer", Docs: "docs/integrations/accounts.md#what-happens-when",
		Causes: []*Kind{IssuerFailing, DenyListStale}})
	IssuerNoKeys = declare(Kind{ID: "issuer-no-keys", Severity: Critical,
		Summary: "enrolments and renewals are refused: the accounts issuer publishes no usable key", Next: "publish a signing key at the issuer", Docs: "docs/integrations/accounts.md#keys",
		Causes: []*Kind{IssuerUnusable, IssuerFailing, DenyListStale}})
	IssuerFailing = declare(Kind{ID: "issuer-failing", Severity: Warning, AlertAfter: afterRetry,
		Summary: "the last fetch of the accounts issuer's keys failed", Next: "repair the issuer within an hour", Docs: "docs/integrations/accounts.md#what-happens-when",
		Causes: []*Kind{DenyListStale}})
	TokenCheckFailing = declare(Kind{ID: "token-check-failing", Severity: Critical, FollowsStore: true, Expires: time.Hour,
		Summary: "the relay cannot check the proofs of hosts that enrol", Next: "fix the cause, or report it with the relay's log"})
	DenyListStale = declare(Kind{ID: "deny-list-stale", Severity: Warning, Shared: true, FollowsStore: true,
		Summary: "the deny list has not been fetched for over 10 minutes", Next: "check MBX_RELAY_DENY_URL", Docs: "docs/integrations/accounts.md#what-happens-when"})
)

// Backups.
var (
	BackupFailed = declare(Kind{ID: "backup-failed", Severity: Warning, Shared: true, FollowsStore: true, Alert: alert.KindBackupFailed, AlertSubject: "backup", AlertAfter: promptly,
		Summary: "the last backup failed", Next: "fix the cause, then run agentmbx relay backup", Docs: "docs/operate/backups.md#take-a-backup",
		Causes: []*Kind{BackupOverdue, BackupRecipientChanged, BucketBackupMissing, DownloadsStopped},
		Screen: ScreenBackupRuns, Hint: rerunHint("backup")})
	BackupOverdue = declare(Kind{ID: "backup-overdue", Severity: Warning, Shared: true, Alert: alert.KindBackupOverdue, AlertSubject: "backup", AlertAfter: promptly,
		Summary: "the scheduled backup is overdue", Next: "run agentmbx relay backup", Docs: "docs/operate/backups.md#take-a-backup",
		Screen: ScreenBackups, Hint: hintBackUp,
		Area: AreaBackups, Label: "overdue"})
	BackupsStopped = declare(Kind{ID: "backups-stopped", Severity: Notice, Shared: true, Private: true, Alert: alert.KindBackupOverdue, AlertSubject: "unscheduled", AlertAfter: promptly, InStatus: true,
		Summary: "the relay has no backup schedule, and its backups have stopped",
		Next:    "check the cron job and its token, set MBX_BACKUP_SCHEDULE, or run agentmbx relay admin conditions acknowledge backups-stopped",
		Docs:    "docs/operate/admin.md#a-token-for-cron",
		Screen:  ScreenBackups, Hint: hintBackUp,
		Area: AreaBackups, Label: "stopped",
		Acknowledge: "This ends the notice until backups resume and stop again. The relay takes none by itself."})
	DownloadsStopped = declare(Kind{ID: "downloads-stopped", Severity: Notice, Shared: true, Private: true, InStatus: true,
		Summary: "regular downloads of backups have stopped", Ended: "a backup was downloaded, or you acknowledged the notice",
		Next:        "check the job that downloads them and its token, or run agentmbx relay admin conditions acknowledge downloads-stopped",
		Docs:        "docs/operate/backups.md#back-up-from-cron",
		Acknowledge: "This ends the notice until downloads become regular again and then stop."})
	BackupIncomplete = declare(Kind{ID: "backup-incomplete", Severity: Warning, Shared: true,
		Summary: "a step after the last backup failed", Next: "fix the cause, then run agentmbx relay backup",
		Screen: ScreenBackupRuns, Hint: rerunHint("backup")})
	BackupMissing = declare(Kind{ID: "backup-missing", Severity: Warning,
		Summary: "the last backup no longer exists", Next: "run agentmbx relay backup",
		Screen: ScreenBackups, Hint: hintBackUp,
		Area: AreaBackups, Label: "missing"})
	BackupBad = declare(Kind{ID: "backup-bad", Severity: Warning,
		Summary: "a backup failed a verification or drill", Next: "verify it again, or take another", Docs: "docs/operate/backups.md#verify-and-drill",
		Causes: []*Kind{BackupMissing, BucketDamaged},
		Screen: ScreenBackups, Hint: hintVerify,
		Area: AreaBackups, Label: "one is damaged"})
	BackupFolder = declare(Kind{ID: "backup-folder", Severity: Warning, Alert: alert.KindBackupFolder,
		Summary: "the backup folder cannot be used", Next: "check its disk or share", Docs: "docs/operate/backups.md#the-backup-folder",
		Causes: []*Kind{BackupFailed, BackupIncomplete, BackupMissing, DrillFailed}})
	BackupSpace = declare(Kind{ID: "backup-space", Severity: Warning, HostCaused: true, Alert: alert.KindBackupSpace, AlertAfter: promptly,
		Summary: "disk space is too low to keep backups or restore the newest", Next: "add space", Docs: "docs/operate/backups.md#disk-space"})
	BackupsWillNotFit = declare(Kind{ID: "backups-will-not-fit", Severity: Warning, Private: true, HostCaused: true, AlertAfter: time.Minute,
		Summary: "the backup folder's volume will soon be too small", Next: "enlarge the volume, or lower MBX_BACKUP_KEEP, MBX_BACKUP_KEEP_DAILY or MBX_RELAY_RETENTION_DAYS",
		Docs: "docs/operate/monitor.md#plan-disk-space"})
	BackupsNeverPruned = declare(Kind{ID: "backups-never-pruned", Severity: Notice, Private: true, InStatus: true, NeverAlerts: true,
		Summary: "there is no backup schedule, so the earlier scheduled backups stay for ever",
		Next:    "set MBX_BACKUP_SCHEDULE, or delete them: see agentmbx relay backups prune --dry-run", Docs: "docs/operate/backups.md#retention"})
	BackupUnencrypted = declare(Kind{ID: "backup-recipient", Severity: Warning, Private: true,
		Summary: "backups are refused, because they would not be encrypted", Next: "set MBX_BACKUP_AGE_RECIPIENT", Docs: "docs/operate/backups.md#encrypt-backups",
		Causes: []*Kind{BackupFailed, BackupOverdue}})
	BackupMixedAgeKeys = declare(Kind{ID: "backup-mixed-age-keys", Severity: Notice, Private: true, InStatus: true, NeverAlerts: true,
		Summary: "the age identities mix classic and post-quantum keys, so only the post-quantum ones decrypt new backups",
		Next:    "keep a copy of both kinds, choose one with MBX_BACKUP_AGE_RECIPIENT, and restart", Docs: "docs/operate/backups.md#post-quantum-keys"})
	BackupRecipientChanged = declare(Kind{ID: "backup-recipient-changed", Severity: Warning, Shared: true, Private: true, AlertAfter: time.Hour,
		Summary: "the age recipient has changed, so the current identity may decrypt no backup", Next: "keep the earlier identity until the next backup, or run agentmbx relay backup",
		Docs:   "docs/operate/offsite.md#check-that-it-could-recover",
		Screen: ScreenBackups, Hint: hintBackUp})
	IdentityMissing = declare(Kind{ID: "backup-identity-missing", Severity: Warning, Private: true,
		Summary: "the age identity is missing, so the relay cannot restore its backups", Next: "set MBX_BACKUP_AGE_IDENTITY or MBX_BACKUP_AGE_IDENTITY_FILE",
		Docs:   "docs/operate/offsite.md#check-that-it-could-recover",
		Causes: []*Kind{DrillFailed}})
	DrillFailed = declare(Kind{ID: "drill-failed", Severity: Warning, Shared: true, FollowsStore: true, Alert: alert.KindDrillFailed, AlertSubject: "drill", AlertAfter: promptly,
		Summary: "the last drill failed", Next: "take another backup if this one is damaged, then run agentmbx relay drill", Docs: "docs/operate/backups.md#verify-and-drill",
		Causes: []*Kind{DrillOverdue, BackupBad, BackupMissing, BucketDamaged},
		Screen: ScreenDrillRuns, Hint: rerunHint("drill")})
	DrillOverdue = declare(Kind{ID: "drill-overdue", Severity: Warning, Shared: true, Alert: alert.KindDrillOverdue, AlertSubject: "drill", AlertAfter: promptly,
		Summary: "the scheduled drill is overdue", Next: "run agentmbx relay drill", Docs: "docs/operate/backups.md#verify-and-drill",
		Screen: ScreenBackups, Hint: "d runs a drill now",
		Area: AreaDrill, Label: "overdue"})
)

// declareBucket declares a condition of the bucket. They share one kind of alert.
func declareBucket(k Kind) *Kind {
	k.Severity, k.Shared, k.Alert, k.Docs = cmp.Or(k.Severity, Warning), true, alert.KindOffsiteFailed, "docs/troubleshoot/bucket.md#fix-bucket-problems"
	return declare(k)
}

// BucketKinds returns the kinds that only a relay with a bucket can check.
func BucketKinds() []*Kind {
	return slices.DeleteFunc(Kinds(), func(k *Kind) bool { return !k.Shared || k.Alert != BucketFailing.Alert })
}

// The bucket.
var (
	BucketFailing = declareBucket(Kind{ID: "bucket-failing", AlertSubject: "bucket", AlertAfter: time.Minute,
		Summary: "the bucket cannot be updated, so new revocations and backups would be lost with the volume", Next: "fix the cause that the bucket reports, or the connection to it",
		Causes: []*Kind{BucketLag, BucketUnreadable, BucketBackupMissing, BackupFailed, BackupIncomplete, DrillFailed, BucketMailFailing, BucketMailUndeleted, BucketMailKept}})
	BucketLag = declareBucket(Kind{ID: "bucket-lag", AlertSubject: "lag", AlertAfter: time.Minute, FollowsStore: true,
		Summary: "a revocation has waited over 10 seconds for its upload to the bucket", Next: "check the connection to the bucket",
		Area: AreaOffsite, Label: "revocations lag"})
	BucketAhead = declareBucket(Kind{ID: "bucket-ahead", Severity: Critical, AlertSubject: "rollback", FollowsStore: true,
		Summary: "the store may lack admin changes that the bucket has", Next: "make the bucket readable to every replica and the store writable, and the relay merges them",
		Causes: []*Kind{BucketFailing, BucketLag, PublicURLFailing}})
	BucketConflict = declareBucket(Kind{ID: "bucket-conflict", AlertSubject: "two relays", AlertAfter: promptly,
		Summary: "another relay uses the same key and bucket", Next: "give the copy another MBX_BACKUP_URL, or take over",
		Area: AreaOffsite, Label: "in conflict"})
	BucketEarlierStore = declareBucket(Kind{ID: "bucket-earlier-store", AlertSubject: "earlier store", AlertAfter: promptly,
		Summary: "this store started empty, but the bucket has backups of an earlier one", Next: "restore the newest, or run agentmbx relay backup to keep this store",
		Causes: []*Kind{BackupFailed, BackupOverdue, BucketMailKept}})
	BucketDamaged = declareBucket(Kind{ID: "bucket-backup-damaged", AlertSubject: "damaged",
		Summary: "the newest off-site backup is damaged", Next: "check it again with agentmbx relay verify FILE, or take another with agentmbx relay backup",
		Screen: ScreenBackups, Hint: hintVerify,
		Area: AreaOffsite, Label: "one is damaged"})
	BucketUnreadable = declareBucket(Kind{ID: "bucket-backup-unreadable", AlertSubject: "unreadable", AlertAfter: afterRetry,
		Summary: "the newest off-site backup cannot be read, but may be intact", Next: "check the bucket and its permissions; the relay keeps trying",
		Area: AreaOffsite, Label: "one is unreadable"})
	BucketBackupMissing = declareBucket(Kind{ID: "bucket-backup-missing", AlertSubject: "bucket-backup-missing",
		Summary: "the bucket lacks the last backup", Next: "run agentmbx relay backup",
		Screen: ScreenBackups, Hint: hintBackUp,
		Area: AreaOffsite, Label: "the latest is missing"})

	// Only the process that looks after the waiting mail knows these, so they are not shared.
	BucketMailFailing = declare(Kind{ID: "bucket-mail-failing", Severity: Notice, FollowsStore: true, Alert: alert.KindOffsiteFailed, AlertSubject: "waiting mail", AlertAfter: 30 * time.Second, InStatus: true,
		Summary: "waiting mail is not being copied to the bucket, so it would be lost with the volume",
		Next:    "fix the cause, or set MBX_BACKUP_WAITING_MAIL=off", Docs: "docs/troubleshoot/bucket.md#waiting-mail",
		Area: AreaOffsite, Label: "mail not copied"})
	BucketMailUndeleted = declare(Kind{ID: "bucket-mail-undeleted", Severity: Notice, Alert: alert.KindOffsiteFailed, AlertSubject: "delivered mail", AlertAfter: 30 * time.Second, InStatus: true,
		Summary: "delivered or purged mail cannot be removed from the bucket, so the relay stops copying waiting mail within a day",
		Next:    "let the credentials delete objects, or add a lifecycle rule and set MBX_BACKUP_APPEND_ONLY=true and MBX_BACKUP_WAITING_MAIL=on", Docs: "docs/troubleshoot/bucket.md#waiting-mail",
		Causes: []*Kind{BucketMailFailing}})
	BucketMailKept = declare(Kind{ID: "bucket-mail-kept", Severity: Notice, Private: true, Alert: alert.KindOffsiteFailed, AlertSubject: "unmerged mail", InStatus: true,
		Summary: "the bucket has waiting mail that this store may lack",
		Next:    "fix the cause, or run agentmbx relay admin conditions acknowledge bucket-mail-kept", Docs: "docs/troubleshoot/bucket.md#waiting-mail",
		Acknowledge: "This ends the notice without merging that mail. It stays in the bucket until it has expired."})

	// Each replica has its own settings, so these are not shared.
	BucketIdentity = declare(Kind{ID: "bucket-identity", Severity: Warning, Alert: alert.KindOffsiteFailed, AlertSubject: "identity", AlertAfter: promptly,
		Summary: "the age identity does not match the recipient, so a restore would fail", Next: "correct MBX_BACKUP_AGE_IDENTITY or MBX_BACKUP_AGE_RECIPIENT",
		Docs:   "docs/operate/offsite.md#check-that-it-could-recover",
		Causes: []*Kind{DrillFailed},
		Area:   AreaOffsite, Label: "wrong identity"})
	BucketUnset = declare(Kind{ID: "bucket-unset", Severity: Warning, Private: true, Alert: alert.KindOffsiteFailed, AlertSubject: "unset",
		Summary:     "the relay has used a bucket or expects one, but has none, so revocations and backups stay on the volume, and revocations that only the bucket has do not apply",
		Next:        "set MBX_BACKUP_URL, or stay without a bucket with agentmbx relay admin conditions acknowledge bucket-unset",
		Docs:        "docs/operate/offsite.md#check-that-it-could-recover",
		Causes:      []*Kind{NoBucket},
		Acknowledge: "This keeps the relay without a bucket. Losing its volume then loses its revocations and backups."})
	Rehearsal = declare(Kind{ID: "rehearsal", Severity: Notice,
		Summary: "this relay is a rehearsal: it uploads nothing, and sends no alerts and no heartbeat",
		Next:    display.Advice("stop it when you are done, or unset MBX_BACKUP_READ_ONLY", "unset MBX_BACKUP_READ_ONLY if this is the real relay"),
		Docs:    "docs/operate/backups.md#rehearse-a-recovery"})
	BucketReadOnly = declare(Kind{ID: "bucket-read-only", Severity: Warning,
		Summary: "read-only mode was left on: revocations and backups stay on the volume, and alerts and the heartbeat are off",
		Next:    "unset MBX_BACKUP_READ_ONLY, or set MBX_RELAY_STAGING on a staging copy", Docs: "docs/operate/offsite.md#check-that-it-could-recover"})
)

// Background work and reporting.
var (
	JobFailing = declare(Kind{ID: "job-failing", Severity: Warning, FollowsStore: true, Retried: true,
		Summary: "a background job failed", Next: "fix the cause; the job is retried",
		Screen: ScreenJobRuns, Hint: rerunHint("job")})
	TaskFailing = declare(Kind{ID: "task-failing", Severity: Warning, FollowsStore: true, Retried: true, Expires: time.Hour,
		Summary: "a background task failed", Next: "fix the cause; the task is retried"})
	SchedulerFailing = declare(Kind{ID: "scheduler-failing", Severity: Critical, FollowsStore: true, Retried: true, BlocksAlerts: true,
		Summary: "jobs cannot be scheduled, or stored alerts cannot be sent", Next: "fix the cause, or report it with the relay's log"})
	SweepFailed = declare(Kind{ID: "sweep-failed", Severity: Warning, FollowsStore: true, Retried: true, Alert: alert.KindSweepStopped, AlertSubject: "sweep",
		Summary: "the last sweep failed, so expired mail is not removed", Next: "fix the cause, then run agentmbx relay admin jobs run sweep",
		Screen: ScreenSweepRuns, Hint: rerunHint("sweep")})
	SweepBehind = declare(Kind{ID: "sweep-behind", Severity: Warning, Shared: true, Private: true, FollowsStore: true,
		Summary: "the sweep removes old rows more slowly than new ones arrive, so the store keeps growing",
		Next:    "give the relay a faster disk or database, or block the host that causes the load", Docs: "docs/troubleshoot/disk.md#the-sweep-falls-behind"})
	AgeAmbiguous = declare(Kind{ID: "age-ambiguous", Severity: Warning, Private: true,
		Summary: "an age has an ambiguous unit, so nothing is deleted by it", Next: "correct the setting, and restart the relay", Docs: "docs/reference/input.md#minutes-or-months"})
	PurgeStuck = declare(Kind{ID: "purge-stuck", Severity: Warning, Shared: true, Private: true, FollowsStore: true, AlertAfter: afterRetry,
		Summary: "an account's purge is unfinished", Next: "fix the cause; the purge is retried",
		Screen: ScreenAccounts})
	EvidencePoison = declare(Kind{ID: "evidence-poison", Severity: Warning, Shared: true, HostCaused: true, Alert: alert.KindEvidencePoison, AlertAfter: promptly,
		Summary: "some evidence events cannot be projected", Next: "see agentmbx relay admin evidence list", Docs: "docs/integrations/evidence.md",
		Screen: ScreenPoisonEvents, Hint: "fix the cause, then s resends an event"})
	EvidenceWaiting = declare(Kind{ID: "evidence-waiting", Severity: Warning, Shared: true, FollowsStore: true, AlertAfter: afterRetry,
		Summary: "evidence events are waiting because the last projection failed", Next: "fix the cause; no event is lost"})
	EvidenceLost = declare(Kind{ID: "evidence-lost", Severity: Warning,
		Summary: "the evidence file cannot be read, or events are missing from it", Next: "run agentmbx relay admin evidence rebuild", Docs: "docs/integrations/evidence.md#recover-a-lost-evidencedb"})
	ChannelFailing = declare(Kind{ID: "alert-channel-failing", Severity: Warning, Alert: alert.KindChannelFailed,
		Summary: "an alert channel does not work", Next: "repair it, then check it with agentmbx relay admin alerts test CHANNEL", Docs: "docs/operate/alerts.md#add-a-channel",
		Screen: ScreenAlerts, Hint: "repair the channel, then t tests it"})
	AlertsUnresolved = declare(Kind{ID: "alerts-unresolved", Severity: Warning, Shared: true, Alert: alert.KindSummary, AlertAfter: promptly,
		Summary: "some alert deliveries are unresolved", Next: "see agentmbx relay admin alerts", Docs: "docs/operate/alerts.md#resolve-a-delivery",
		Screen: ScreenUnresolvedAlerts, Hint: hintResolveAlert})
	AlertsToReview = declare(Kind{ID: "alerts-to-review", Severity: Notice, Shared: true, Alert: alert.KindSummary, AlertAfter: promptly,
		Summary: "some alerts may not have arrived, and their channels have been notified of that", Next: "see agentmbx relay admin alerts", Docs: "docs/operate/alerts.md#resolve-a-delivery",
		Screen: ScreenUnresolvedAlerts, Hint: hintResolveAlert})
	AlertUnconfirmed = declare(Kind{ID: "alert-unconfirmed", Severity: Notice, Shared: true, Private: true, NeverAlerts: true,
		Summary: "an alert is still open, because what failed has not succeeded since",
		Next:    "try it again, or run agentmbx relay admin conditions acknowledge alert-unconfirmed", Docs: "docs/operate/alerts.md#when-an-alert-is-resolved",
		Acknowledge: "This resolves the alerts without a success. The next failure alerts again."})
	Backlog = declare(Kind{ID: "quarantine-growing", Severity: Notice, Shared: true, Alert: alert.KindQuarantineGrowing, AlertAfter: promptly,
		Summary: "many held items or alerts need review", Next: "see agentmbx relay admin quarantine",
		Screen: ScreenQuarantine, Hint: "A marks all; l releases and x discards held items"})
	LogBlocked = declare(Kind{ID: "log-blocked", Severity: Warning,
		Summary: "the relay's log cannot be written", Next: "repair or restart the program that reads it"})
	HeartbeatURL = declare(Kind{ID: "heartbeat-url-failing", Severity: Warning, Retried: true, AlertAfter: 75 * time.Second,
		Summary: "the heartbeat URL cannot be called", Next: "check MBX_HEARTBEAT_URL and its service", Docs: "docs/operate/monitor.md#notice-a-dead-relay"})
	StatusUnreadable = declare(Kind{ID: "status-unreadable", Severity: Critical, FollowsStore: true, BlocksAlerts: true,
		Summary: "the relay's state cannot be read", Next: "check the relay's log"})
	ChecksStalled = declare(Kind{ID: "checks-stalled", Severity: Critical,
		Summary: "the relay has stopped checking itself", Next: "save its stacks with agentmbx relay admin profile stacks FILE, and restart the relay"})
	SocketSilent = declare(Kind{ID: "not-responding", Severity: Critical,
		Summary: "the relay does not respond on its admin socket, so it is frozen or out of file descriptors", Next: "check its log, and restart it"})
	Exited = declare(Kind{ID: "exited", Severity: Critical,
		Summary: "the relay has stopped because of an error", Next: "fix the cause, then restart it"})
	Unexpected = declare(Kind{ID: "unexpected", Severity: Critical,
		Summary: "the relay has an unexpected problem", Next: "report it with the relay's log"})
)
