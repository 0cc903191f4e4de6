package backupjobs

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// recordPriority is how long freed space is kept for a record that is refused with an unknown code.
const recordPriority = time.Minute

var errMailEvicted = errors.New("the relay removed waiting mail from the full bucket to make space for a revocation")

// mailReclaimer frees space in a bucket that refuses uploads. The mailKeeper cannot, because it waits
// for a check-in and for a complete generation. Only the mailUploader's goroutine uses it.
type mailReclaimer struct {
	bucket *bucket

	fruitless  *spaceDemand // the last search found nothing to remove for it
	searchedAt time.Time
	freedAt    time.Time
	freedSync  int64 // the last sync that had begun by then
	failing    bool  // a failure has been logged
}

// spaceDemand is what decides which generations may go.
type spaceDemand struct {
	waiting     bool      // the store has mail that belongs in the bucket
	firstExpiry time.Time // of that mail
	revocation  bool      // one is waiting for space
}

// mayWaitIn reports whether g may have mail that still waits. An item's expiry never changes, and a
// segment's name has the last of its items'.
func (d spaceDemand) mayWaitIn(g offsite.OwnGeneration) bool {
	return d.waiting && g.MayHave(d.firstExpiry)
}

// checkRecordFirst returns the record's error while the record needs any space that the bucket has.
func (m *mailReclaimer) checkRecordFirst() error {
	_, err := m.bucket.lastSyncError()
	justFreed := m.bucket.now().Sub(m.freedAt).Abs() < recordPriority
	if errors.Is(err, offsite.ErrFull) {
		return err
	}
	if justFreed && offsite.MayBeFull(err) {
		return err
	}
	return nil
}

// freeSpace follows a round of uploads. It makes no request unless that round or the last sync was refused.
func (m *mailReclaimer) freeSpace(ctx context.Context, uploadErr error) {
	b := m.bucket
	if _, syncErr := b.lastSyncError(); !offsite.MayBeFull(uploadErr) && !offsite.MayBeFull(syncErr) {
		m.fruitless, m.failing = nil, false
		return
	}
	err := m.removeGenerations(ctx)
	if err != nil && !m.failing && ctx.Err() == nil {
		b.Log.Warn("cannot free space in the bucket; retrying", "err", err)
	}
	m.failing = err != nil
}

func (m *mailReclaimer) readDemand(r store.Reader) (d spaceDemand, err error) {
	change, changeErr := relay.PendingAccessChange(r)
	// Only a known code justifies the loss of waiting mail, and only from a sync that could use the space freed so far.
	number, syncErr := m.bucket.lastSyncError()
	d.revocation = change.HasRevocation() && errors.Is(syncErr, offsite.ErrFull) && number > m.freedSync
	d.firstExpiry, d.waiting, err = sqlite.FirstExpiry(r)
	return d, errors.Join(changeErr, err)
}

// removeGenerations removes those that nothing needs or, if there are none, one for a revocation.
func (m *mailReclaimer) removeGenerations(ctx context.Context) error {
	b := m.bucket
	has, err := store.View(ctx, b.Store, readSegments)
	if err != nil || len(has) == 0 {
		return err
	}
	demand, err := store.View(ctx, b.Store, m.readDemand) // after has, so that it includes all of that mail
	if err != nil {
		return err
	}
	isRecent := b.now().Sub(m.searchedAt).Abs() < idleListEvery
	if isRecent && m.fruitless != nil && *m.fruitless == demand {
		return nil
	}
	own, err := b.Bucket.ListOwnMail(ctx, has)
	if err != nil {
		return err
	}
	var unneeded, evictable []offsite.OwnGeneration
	for _, g := range own {
		switch {
		case g.Replaced, !demand.mayWaitIn(g):
			unneeded = append(unneeded, g)
		case g.Contested:
		case !b.copiesMail():
			unneeded = append(unneeded, g)
		case g.HasMail():
			evictable = append(evictable, g)
		}
	}
	switch {
	case len(unneeded) > 0:
		return m.removeUnneeded(ctx, unneeded)
	case demand.revocation && len(evictable) > 0:
		newest := evictable[len(evictable)-1] // it is unfinished, or it would have replaced the others
		return m.evict(ctx, newest, has[newest.Name]+1)
	}
	m.fruitless, m.searchedAt = &demand, b.now()
	return nil
}

// removeUnneeded stops after the time of a round, so that uploads can use the space. The mailKeeper removes
// the rest faster once a new generation has replaced it.
func (m *mailReclaimer) removeUnneeded(ctx context.Context, list []offsite.OwnGeneration) error {
	b, deadline := m.bucket, time.Now().Add(mailEvery)
	if slices.ContainsFunc(list, func(g offsite.OwnGeneration) bool { return b.uploader.isWriting(g.Name) }) {
		b.uploader.abandonGeneration()
	}
	for _, g := range list {
		done, oldVersions, err := b.Bucket.RemoveUnneeded(ctx, g, deadline)
		if err != nil {
			return err
		}
		if m.noteFreed(); !done {
			return nil
		}
		b.Log.Info("the bucket refuses uploads; removed a copy of mail that is no longer needed", "generation", g.Name)
		b.keeper.warnOfOldVersions(oldVersions)
	}
	return nil
}

// evict removes g, and leaves an empty segment with the number n in its place.
func (m *mailReclaimer) evict(ctx context.Context, g offsite.OwnGeneration, n int64) error {
	b := m.bucket
	if err := b.Bucket.CheckEviction(ctx, g); err != nil {
		return err
	}
	b.uploader.abandonGeneration()
	if err := b.editSegments(ctx, func(has offsite.Segments) { has.Add(offsite.Segments{g.Name: n}) }); err != nil {
		return err
	}
	b.Log.Warn("the bucket is full; removing waiting mail from it to make space for a revocation", "generation", g.Name)
	b.uploader.noteEvicted()
	defer m.noteFreed()
	return b.Bucket.Evict(ctx, g, n)
}

// noteFreed has the record uploaded at once, if it was refused.
func (m *mailReclaimer) noteFreed() {
	b := m.bucket
	m.fruitless, m.freedAt, m.freedSync = nil, b.now(), b.syncs.Load()
	b.requestAudit()
}
