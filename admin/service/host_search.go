package service

import (
	"cmp"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// enrolmentQuery returns the part of a filter that the store can apply. It selects at least the hosts that match.
func enrolmentQuery(f admin.EnrolmentFilter, text searchText) store.EnrolmentQuery {
	revoked := f.State == admin.StateRevoked
	idleAndLive := !f.NotSeenSince.IsZero() && !revoked
	byPresence := f.Presence != "" || f.Version != "" || f.Watched || f.Unconfirmed
	return store.EnrolmentQuery{
		Live: f.State == admin.StateLive || idleAndLive || byPresence || f.NotMoved, Revoked: revoked,
		CurrentKeys: f.CurrentKeys, Account: f.Account, NotSeenSince: f.NotSeenSince, Text: text.text, Digits: text.digits,
	}
}

// searchEnrolments fills a page from the enrolments that match q. It sets source.read.
func (snap *snapshot) searchEnrolments(p *pager[admin.Enrolment], q store.EnrolmentQuery, at cursor, source rowSource[store.Enrolment, admin.Enrolment]) error {
	resume := func(after cursor) *store.Enrolment {
		return after.resumeAfter(store.Enrolment{Key: after.Key, Name: after.Name})
	}
	if at.atStart() && selectsFew(q) { // only once for a search, because it may read every row
		found, complete, err := snap.FewEnrolments(q, rowBatch)
		if err != nil {
			return err
		}
		if complete {
			slices.SortFunc(found, byNameAndKey)
			source.read = func(after cursor, each func(store.Enrolment) bool) error {
				eachAfter(found, resume(after), byNameAndKey, each)
				return nil
			}
			return p.fillPage(at, source)
		}
	}
	source.read = func(after cursor, each func(store.Enrolment) bool) error {
		return snap.SearchEnrolments(q, resume(after), each)
	}
	return p.fillPage(at, source)
}

// selectsFew reports whether q usually selects few of the rows that a search by name would examine.
func selectsFew(q store.EnrolmentQuery) bool {
	if q.Live {
		return q.Account != ""
	}
	revokedHosts := q.Revoked && q.CurrentKeys
	return revokedHosts || q.Account != "" || q.Text != ""
}

// byNameAndKey is the order of [store.Reader.Enrolments].
func byNameAndKey(a, b store.Enrolment) int {
	return cmp.Or(cmp.Compare(wire.FoldName(a.Name), wire.FoldName(b.Name)), slices.Compare(a.Key[:], b.Key[:]))
}
