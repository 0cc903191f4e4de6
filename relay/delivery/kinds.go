package delivery

import "slices"

// Kind is a kind of alert.
type Kind struct {
	Name  string // stable: settings and stored alerts have it
	Tells string // what has happened when one comes
	// Urgent: hosts are refused or soon will be, or somebody may pose as the relay. It
	// changes nothing by itself; such kinds deserve a rule without quiet times.
	Urgent bool
}

// KindTest is the kind of the alert that a person sends to try a channel. It goes
// past all rules, so that none can name it.
const KindTest = "test"

// Kinds are all kinds of alert, in the order of the documents. What lasts is told when
// it begins and once a day while it does.
var Kinds = []Kind{
	{"backup-failed", "a backup failed, or did not pass its verification", false},
	{"backup-overdue", "the last good backup is older than its schedule allows", false},
	{"backup-folder", "the backup folder is missing, not responding or not writable", false},
	{"backup-space", "there is too little disk space to keep the backups, or to restore the newest", false},
	{"offsite-failed", "the bucket cannot be updated, or does not match the store", false},
	{"drill-failed", "a rehearsed restore failed, or did not pass a check", false},
	{"drill-overdue", "no restore was rehearsed for longer than its schedule allows", false},
	{"sweep-stopped", "the sweep fails, or is held after a jump of the clock: nothing expires", false},
	{"disk-low", "the disk is nearly full", true},
	{"store-full", "new mail and new hosts are refused for want of room", true},
	{"queue-full", "a host's queue, a sender's share of it or an account is near or at its quota", false},
	{"maintenance", "maintenance mode has been on for an hour", false},
	{"certificate", "the mail port's TLS certificate is about to expire, or is not valid", false},
	{"store-damaged", "a read or write found the database corrupt: restore a backup", true},
	{"item-damaged", "a stored item failed its hash check and was quarantined", false},
	{"key-mismatch", "the relay was started with another key than its store's", true},
	{"restored", "the store was restored from a backup", false},
	{"epoch-rotated", "the store has a new epoch: hosts push and pull again what is not confirmed", false},
	{"enrolment-pending", "a host is waiting for approval", false},
	{"deny-list", "a deny list of the accounts issuer was taken", false},
	{"quarantine-growing", "much waits for a person: held items, and alerts that may have arrived", false},
	{"evidence-poison", "evidence can't be delivered and waits for a person", false},
	{"crashed", "the relay before this one ended without being stopped", false},
	{"summary", "a reminder, once a day, while alerts wait for a person", false},
	{KindTest, "somebody tries a channel", false},
}

// ruled reports whether rules can name a kind.
func ruled(name string) bool {
	return name != KindTest && slices.ContainsFunc(Kinds, func(k Kind) bool { return k.Name == name })
}
