package alert

import "slices"

// Kind is a kind of alert.
type Kind struct {
	Name  string // stable, because settings and stored alerts use it
	Tells string // what causes the alert
	// Urgent means that hosts are or soon will be refused, or that the relay may be
	// impersonated. It is only informational. Such kinds should have a rule without a quiet
	// period.
	Urgent bool
}

// KindTest is the kind of a test alert. Rules do not apply to it and cannot name it.
const KindTest = "test"

// KindResolved is the kind of the messages from [Resolved]. Rules cannot name it.
const KindResolved = "resolved"

// Kinds of alert that a condition raises.
const (
	KindBackupFailed      = "backup-failed"
	KindBackupOverdue     = "backup-overdue"
	KindBackupFolder      = "backup-folder"
	KindBackupSpace       = "backup-space"
	KindOffsiteFailed     = "offsite-failed"
	KindDrillFailed       = "drill-failed"
	KindDrillOverdue      = "drill-overdue"
	KindSweepStopped      = "sweep-stopped"
	KindDiskLow           = "disk-low"
	KindStoreFull         = "store-full"
	KindQueueFull         = "queue-full"
	KindHostAway          = "host-away"
	KindMaintenance       = "maintenance"
	KindCertificate       = "certificate"
	KindStoreDamaged      = "store-damaged"
	KindEnrolmentPending  = "enrolment-pending"
	KindQuarantineGrowing = "quarantine-growing"
	KindEvidencePoison    = "evidence-poison"
	KindFailing           = "failing"
	KindDegraded          = "degraded"
	KindChannelFailed     = "channel-failed" // its subject is the channel
	KindSummary           = "summary"
)

// Kinds of alert that report an event.
const (
	KindItemDamaged      = "item-damaged"
	KindKeyMismatch      = "key-mismatch"
	KindRestored         = "restored"
	KindEpochRotated     = "epoch-rotated"
	KindAuthorityChanged = "authority-changed"
	KindTokenCreated     = "token-created"
	KindDenyList         = "deny-list"
	KindCrashed          = "crashed"
)

// Kinds lists every kind of alert. An ongoing problem alerts when it starts, then once a day,
// and is resolved when it ends.
var Kinds = []Kind{
	{KindBackupFailed, "a backup or its verification failed", false},
	{KindBackupOverdue, "a scheduled backup is overdue, or unscheduled ones have stopped", false},
	{KindBackupFolder, "the backup folder is missing, not responding or not writable", false},
	{KindBackupSpace, "disk space is too low to keep backups or restore the newest", false},
	{KindOffsiteFailed, "the bucket is unset, cannot be updated, does not match the store, or is used by a second relay", false},
	{KindDrillFailed, "a restore drill failed", false},
	{KindDrillOverdue, "a scheduled restore drill is overdue", false},
	{KindSweepStopped, "nothing expires: the sweep failed, or paused after a clock jump", false},
	{KindDiskLow, "free disk space is low", true},
	{KindStoreFull, "the disk is full: new mail and hosts are refused", true},
	{KindQueueFull, "a queue, sender or account is near its quota", false},
	{KindHostAway, "a watched host is offline", false},
	{KindMaintenance, "maintenance mode has been on for an hour", false},
	{KindCertificate, "the TLS certificate is invalid or expires soon", false},
	{KindStoreDamaged, "the database is corrupt: restore a backup", true},
	{KindItemDamaged, "a corrupt item was quarantined", false},
	{KindKeyMismatch, "a start with the wrong relay key was refused", true},
	{KindRestored, "the store was restored from a backup", false},
	{KindEpochRotated, "the epoch or relay key changed", false},
	{KindAuthorityChanged, "a private relay was opened, or its authority changed", false},
	{KindTokenCreated, "an admin token for over 14 days was created from another machine", false},
	{KindEnrolmentPending, "a host is waiting for approval", false},
	{KindDenyList, "the accounts issuer's deny list was applied", false},
	{KindQuarantineGrowing, "many held items or alerts need review", false},
	{KindEvidencePoison, "an evidence event cannot be delivered", false},
	{KindCrashed, "the previous run did not stop cleanly", false},
	{KindFailing, "a critical condition has no alert kind of its own", true},
	{KindDegraded, "any other condition has no alert kind of its own", false},
	{KindChannelFailed, "another alert channel does not work", false},
	{KindSummary, "alert deliveries are unresolved", false},
	{KindResolved, "the problem of an earlier alert has ended", false},
	{KindTest, "you test a channel", false},
}

// isRuleKind reports whether rules can name a kind.
func isRuleKind(name string) bool {
	return name != KindTest && name != KindResolved && slices.ContainsFunc(Kinds, func(k Kind) bool { return k.Name == name })
}
