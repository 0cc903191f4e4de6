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

// kindChannelFailed is the kind of an alert whose subject is a failing channel.
const kindChannelFailed = "channel-failed"

// Kinds lists every kind of alert. An ongoing problem alerts when it starts, then once a day,
// and is resolved when it ends.
var Kinds = []Kind{
	{"backup-failed", "a backup or its verification failed", false},
	{"backup-overdue", "a scheduled backup is overdue, or unscheduled ones have stopped", false},
	{"backup-folder", "the backup folder is missing, not responding or not writable", false},
	{"backup-space", "disk space is too low to keep backups or restore the newest", false},
	{"offsite-failed", "the bucket is unset, cannot be updated, does not match the store, or is used by a second relay", false},
	{"drill-failed", "a restore drill failed", false},
	{"drill-overdue", "a scheduled restore drill is overdue", false},
	{"sweep-stopped", "nothing expires: the sweep failed, or paused after a clock jump", false},
	{"disk-low", "free disk space is low", true},
	{"store-full", "the disk is full: new mail and hosts are refused", true},
	{"queue-full", "a queue, sender or account is near its quota", false},
	{"maintenance", "maintenance mode has been on for an hour", false},
	{"certificate", "the TLS certificate is invalid or expires soon", false},
	{"store-damaged", "the database is corrupt: restore a backup", true},
	{"item-damaged", "a corrupt item was quarantined", false},
	{"key-mismatch", "a start with the wrong relay key was refused", true},
	{"restored", "the store was restored from a backup", false},
	{"epoch-rotated", "the epoch or relay key changed", false},
	{"authority-changed", "a private relay was opened, or its authority changed", false},
	{"token-created", "an admin token for over 14 days was created from another machine", false},
	{"enrolment-pending", "a host is waiting for approval", false},
	{"deny-list", "the accounts issuer's deny list was applied", false},
	{"quarantine-growing", "many held items or alerts need review", false},
	{"evidence-poison", "an evidence event cannot be delivered", false},
	{"crashed", "the previous run did not stop cleanly", false},
	{"failing", "a critical condition has no alert kind of its own", true},
	{"degraded", "any other condition has no alert kind of its own", false},
	{kindChannelFailed, "another alert channel does not work", false},
	{"summary", "alert deliveries are unresolved", false},
	{KindResolved, "the problem of an earlier alert has ended", false},
	{KindTest, "you test a channel", false},
}

// isRuleKind reports whether rules can name a kind.
func isRuleKind(name string) bool {
	return name != KindTest && name != KindResolved && slices.ContainsFunc(Kinds, func(k Kind) bool { return k.Name == name })
}
