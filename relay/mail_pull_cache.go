package relay

// queueEnd is what a read that reached the end of a queue has found. While the queue's version stays
// the same, long polls that start there are served from it.
type queueEnd struct {
	epoch      string
	head, last int64 // there is no item after last
	infoTag    string
	limits     *Limits // of infoTag; nil if that was not read
}

// cachedEmptyPage returns the page of a long poll if it is known to be empty, and its caller to have access.
func (r *Relay) cachedEmptyPage(caller Caller, q PullQuery, version uint64) (p Page, found bool) {
	end, found := r.queueEnds.get(caller.Key, version)
	switch {
	case !found, q.Wait == 0, q.After < end.last:
		return p, false
	case q.Epoch != "" && q.Epoch != end.epoch, q.WatchInfo && end.limits != r.limits.Load():
		return p, false
	case r.Suspended(), !r.isCallerCached(caller.Key):
		return p, false
	}
	p = Page{Epoch: end.epoch, HeadSeq: end.head, LastSeq: q.After}
	if q.WatchInfo {
		p.InfoTag = end.infoTag
	}
	return p, true
}
