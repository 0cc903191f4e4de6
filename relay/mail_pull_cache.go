package relay

import "time"

// queueEnd is what a read that reached the end of a queue has found. While the queue's version stays
// the same, long polls that start there are served from it.
type queueEnd struct {
	epoch      string
	head, last int64 // there is no item after last
	infoTag    string
	limits     *Limits // of infoTag; nil if that was not read
}

// maxPageAge is how old a replica's knowledge of a queue may be when it serves a long poll from memory.
const maxPageAge = time.Second

// cachedEmptyPage returns the page of a long poll if it is known to be empty, and its caller to have access.
// On a replica, that was true at some time after since.
func (r *Relay) cachedEmptyPage(caller Caller, q PullQuery, since time.Time) (p Page, found bool) {
	version, stable := r.store.VersionOfQueue(caller.Key)
	end, found := r.caches.getQueueEnd(caller.Key, version)
	switch {
	case !stable, !found, q.Wait == 0, q.After < end.last:
		return p, false
	case q.After > end.head && r.Shared(): // another replica may have served a newer item
		return p, false
	case q.Epoch != "" && q.Epoch != end.epoch, q.WatchInfo && end.limits != r.limits.Load():
		return p, false
	case !r.store.CatchUp(since), r.Suspended(), !r.isCallerCached(caller.Key):
		return p, false
	}
	if current, _ := r.store.VersionOfQueue(caller.Key); current != version {
		return p, false
	}
	p = Page{Epoch: end.epoch, HeadSeq: end.head, LastSeq: q.After}
	if q.WatchInfo {
		p.InfoTag = end.infoTag
	}
	return p, true
}
