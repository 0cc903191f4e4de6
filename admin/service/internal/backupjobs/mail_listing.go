package backupjobs

import (
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite"
)

// maxListingLag is how long a listing may omit an uploaded segment before that counts as lost.
const maxListingLag = 20 * time.Second

// listingLag remembers what the listings of waiting mail have omitted, because some buckets list
// a new object only after a few seconds. Only the mailKeeper uses it.
type listingLag struct {
	// awaited has the uploads of which a listing first lacked some. It is nil if the last one lacked none.
	awaited      offsite.Segments
	awaitedEnd   bool      // they include the end of the base
	awaitedSince time.Time // when the last of them ended

	unlisted map[string]time.Time // the other generations that the store has, and since when they are not listed
}

// pinUploads limits state to the awaited uploads. With steady mail, every listing would lack the latest.
func (l *listingLag) pinUploads(state *offsite.MailState) {
	isSameStage := l.awaitedEnd == (state.Replaced != nil)
	for name := range l.awaited {
		if _, current := state.Uploaded[name]; current && isSameStage {
			state.Uploaded = l.awaited
			return
		}
	}
	l.awaited = nil
}

// checkUploads returns incomplete, the result of a review of state, unless the listing may only be lagging.
// uploadedAt is when the latest upload ended.
func (l *listingLag) checkUploads(incomplete error, state offsite.MailState, uploadedAt time.Time) (lost error) {
	if incomplete == nil {
		l.awaited = nil
		return nil
	}
	if l.awaited == nil {
		l.awaited, l.awaitedEnd, l.awaitedSince = state.Uploaded, state.Replaced != nil, uploadedAt
	}
	if state.Now.Sub(l.awaitedSince).Abs() < maxListingLag {
		return nil
	}
	return incomplete
}

// findGone returns the generations that the store may forget. If it forgot one that is listed
// later, it would seem to lack that one's mail.
func (l *listingLag) findGone(listed []string, state offsite.MailState) (gone []string) {
	unlisted := map[string]time.Time{}
	for name, n := range state.Has {
		if _, current := state.Uploaded[name]; current || slices.Contains(listed, name) {
			continue
		}
		since, known := l.unlisted[name]
		if !known {
			since = state.Now
		}
		if n == offsite.AllSegments || state.Now.Sub(since).Abs() >= maxListingLag {
			gone = append(gone, name)
		} else {
			unlisted[name] = since
		}
	}
	l.unlisted = unlisted
	return gone
}

// isWaiting reports whether a later listing may show what the last one has omitted.
func (l *listingLag) isWaiting() bool { return l.awaited != nil || len(l.unlisted) > 0 }
