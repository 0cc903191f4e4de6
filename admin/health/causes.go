package health

import "slices"

// consequences lists the conditions that each kind can cause. A consequence sends no alert of
// its own while its cause lasts, and for quietTime afterwards. Kind.FollowsStore adds those of
// the storeFaults.
var consequences = map[*Kind][]*Kind{
	NoDescriptors:      {ListenerFailing, AcceptFailing, PublicURLFailing, HeartbeatURL, BucketFailing, BackupFolder},
	ListenerFailing:    {PublicURLFailing},
	AcceptFailing:      {ListenerFailing, PublicURLFailing},
	CertificateInvalid: {PublicURLFailing},

	StoreDamaged:  {StoreFailing},
	StoreFull:     {StoreFailing, DiskLow, StoreWillNotFit, BackupSpace, BackupFolder},
	StoreReplaced: {PublicURLFailing, BackupFailed},
	SweepHeld:     {DownloadsStopped}, // the clock has jumped

	IssuerUnusable: {IssuerFailing, DenyListStale},
	IssuerNoKeys:   {IssuerUnusable, IssuerFailing, DenyListStale},
	IssuerFailing:  {DenyListStale},

	BackupFolder:      {BackupFailed, BackupIncomplete, BackupMissing, DrillFailed},
	BackupUnencrypted: {BackupFailed, BackupOverdue},
	BackupFailed:      {BackupOverdue, BackupRecipientChanged, BucketBackupMissing, DownloadsStopped},
	DrillFailed:       {DrillOverdue, BackupBad, BackupMissing, BucketDamaged},
	BackupBad:         {BackupMissing, BucketDamaged},
	IdentityMissing:   {DrillFailed},

	BucketAhead:         {BucketFailing, BucketLag, PublicURLFailing},
	BucketFailing:       {BucketLag, BucketUnreadable, BucketBackupMissing, BackupFailed, BackupIncomplete, DrillFailed, BucketMailFailing, BucketMailUndeleted, BucketMailKept},
	BucketEarlierStore:  {BackupFailed, BackupOverdue, BucketMailKept},
	BucketIdentity:      {DrillFailed},
	BucketMailUndeleted: {BucketMailFailing},
	BucketUnset:         {NoBucket},
}

var storeFaults = []*Kind{StoreFailing, StoreDamaged, StoreFull}

// canCause reports whether a condition of kind k can explain one of another kind.
func (k *Kind) canCause(other *Kind) bool {
	if other.FollowsStore && slices.Contains(storeFaults, k) {
		return true
	}
	return slices.Contains(consequences[k], other)
}
