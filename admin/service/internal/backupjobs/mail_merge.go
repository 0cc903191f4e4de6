package backupjobs

import (
	"cmp"
	"context"
	"errors"
	"maps"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// Why mail stays in the bucket. Each text completes the notice, and includes the next step.
var (
	errEarlierStore = errors.New("an earlier store accepted it; to deliver it, restore a backup of that store (agentmbx relay backups lists them)")
	errFormerKey    = errors.New("it is stored under a former relay key; only a recovery from that key's backups delivers it")
	errSharedStore  = errors.New("a relay on PostgreSQL merges it only in a restore; restore the latest backup")
	errNoIdentity   = errors.New("the relay has no age identity to decrypt it; set MBX_BACKUP_AGE_IDENTITY and restart the relay, or restore the latest backup with --identity")
	errNoMailSpace  = errors.New("there is too little disk space for it; enlarge the volume, and the relay merges it")
	errRecordFirst  = errors.New("the bucket's revocations must be merged first")
)

// keptMail is a generation that stays in the bucket, because the store may lack its mail.
type keptMail struct {
	offsite.LackedMail
	why error
}

// mailMerger merges waiting mail from the bucket into a store that has gone back in time, while the
// relay serves. Only the mailKeeper's goroutine uses it.
type mailMerger struct {
	bucket  *bucket
	reader  offsite.MailReader // remembers the segments of a generation that was merged only in part
	rotated bool               // a merge has given the store a new epoch
	sawGap  bool               // it has logged that a full bucket lacks some mail
}

// mergeResult is the result of mergeLacked.
type mergeResult struct {
	kept       []keptMail
	progressed bool // a generation was merged in full
	mayRetry   bool // the reason for keeping mail may end by itself
}

// mergeLacked merges what it can. Its error is a failure of the bucket or the store that is worth a quick retry.
func (m *mailMerger) mergeLacked(ctx context.Context, lacked []offsite.LackedMail, state offsite.MailState) (result mergeResult, err error) {
	wanted := offsite.Segments{}
	for _, l := range lacked {
		if !l.EarlierStore && !l.FormerKey {
			wanted[l.Generation] = state.Has[l.Generation]
		}
	}
	has := maps.Clone(state.Has)
	var why error
	if len(wanted) > 0 {
		why = m.mergeGenerations(ctx, wanted, has)
		if !maps.Equal(has, state.Has) {
			err = m.bucket.editSegments(ctx, func(stored offsite.Segments) { stored.Add(has) })
		}
	}
	for _, l := range lacked {
		switch {
		case l.EarlierStore:
			result.kept = append(result.kept, keptMail{l, errEarlierStore})
		case l.FormerKey:
			result.kept = append(result.kept, keptMail{l, errFormerKey})
		case has[l.Generation] > wanted[l.Generation]:
			result.progressed = err == nil
		case why != nil:
			result.kept = append(result.kept, keptMail{l, why})
		}
	}
	if errors.Is(why, offsite.ErrUnavailable) {
		err = cmp.Or(err, why)
	}
	lasting := errors.Is(why, errNoIdentity) || errors.Is(why, errSharedStore) || errors.Is(why, offsite.ErrMailDamaged) || errors.Is(why, backup.ErrOtherIdentity)
	result.mayRetry = why != nil && !lasting
	return result, err
}

// mergeGenerations adds to has the wanted generations that it has merged. It returns why any other was not.
func (m *mailMerger) mergeGenerations(ctx context.Context, wanted, has offsite.Segments) error {
	b := m.bucket
	ids, err := b.readIdentities(new(jobs.Task), "")
	switch {
	case b.Leader != nil:
		return errSharedStore
	case err != nil:
		return err
	case b.lastRecord().Missing > 0:
		return errRecordFirst
	}
	if err := m.checkSpace(ctx, 0); err != nil {
		return err
	}
	total := 0
	m.reader.Has, m.reader.Only, m.reader.Identities, m.reader.Now = has, wanted, ids, b.now()
	m.reader.Add = func(items []store.Item) error {
		added, err := m.addItems(ctx, items)
		total += added
		return err
	}
	lost, err := m.reader.Read(ctx, b.Bucket)
	if total > 0 {
		b.Log.Warn("the store had gone back in time; merged the waiting mail in the bucket", "items", total)
	}
	if gap := m.reader.Gap(); gap != nil && !m.sawGap {
		m.sawGap = true
		b.Log.Warn("the store had gone back in time; senders must resend the mail that the bucket lacks", "err", gap)
	}
	if err = cmp.Or(err, cmp.Or(lost...)); errors.Is(err, backup.ErrEncrypted) {
		return errNoIdentity
	}
	return err
}

func (m *mailMerger) addItems(ctx context.Context, items []store.Item) (added int, err error) {
	b := m.bucket
	var bytes int64
	for _, it := range items {
		bytes += it.Size
	}
	if err := m.checkSpace(ctx, bytes); err != nil {
		return 0, err
	}
	added, err = b.Relay.MergeMail(ctx, !m.rotated, func(tx store.Tx) ([]store.Item, error) {
		if reason, err := relay.AwaitingMerge(tx); reason != "" || err != nil {
			return nil, cmp.Or(err, errRecordFirst)
		}
		return sqlite.MergeMail(tx, items, b.now())
	})
	m.rotated = m.rotated || added > 0
	return added, err
}

// checkSpace keeps a merge from displacing backups, and from taking the space that new mail needs.
func (m *mailMerger) checkSpace(ctx context.Context, bytes int64) error {
	size, err := m.bucket.Source.Size(ctx)
	if err != nil {
		return err
	}
	const copies = 3 // in the log, in the file, and as much again for rows and indexes
	if size.Low || size.Free+size.Reusable-copies*bytes < backup.MailSpace(size.Disk) {
		return errNoMailSpace
	}
	return nil
}
