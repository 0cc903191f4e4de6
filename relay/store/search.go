package store

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// SearchReader filters lists in the database. No index serves these filters, so a search costs as
// much as the rows that it examines. To bound a search of mail, find the end of a window of rows
// first, which reads only an index, and search up to there.
//
// Enrolments have no windows: SQLite reads the row for each entry of their index, which would double the cost.
type SearchReader interface {
	// SearchEnrolments is like Enrolments for those that match q.
	SearchEnrolments(q EnrolmentQuery, after *Enrolment, each func(Enrolment) bool) error
	// FewEnrolments returns all enrolments that match q, in no particular order. If there are more
	// than limit, it returns none and false. It may read the whole table, but does so several
	// times faster than SearchEnrolments.
	FewEnrolments(q EnrolmentQuery, limit int) (list []Enrolment, complete bool, err error)

	// ItemWindow returns the position of the nth queued item after a cursor, or ErrNotFound.
	ItemWindow(after ItemMark, n int) (ItemMark, error)
	// SearchItems is like Items for those that match q, up to and including through.
	SearchItems(q ItemQuery, after, through ItemMark, each func(Item) bool) error

	// CopyWindow returns a time such that about n copies were accepted from then until before. If
	// fewer were accepted in all, it returns ErrNotFound.
	CopyWindow(before time.Time, n int) (time.Time, error)
}

// EnrolmentQuery selects enrolments. A zero field selects all.
type EnrolmentQuery struct {
	Live, Revoked bool
	CurrentKeys   bool // omit the keys that hosts have rotated away from
	Account       string
	NotSeenSince  time.Time // neither enrolled nor stored as seen since then

	// Text must occur in the name, account, organisation or client ID after [strings.ToLower], unless
	// Digits occur in the fingerprint without its dashes. A database cannot fold all of Unicode, so
	// other enrolments may be selected too, and the caller must check the text again.
	Text, Digits string
}

// ItemQuery selects queued items. A zero field selects all.
type ItemQuery struct {
	// ID is searched for only in the queues of hosts that have a dedup row with it.
	ID             string
	Kind           string
	AcceptedBefore time.Time
}

// CopyQuery selects copies. A zero field selects all.
type CopyQuery struct {
	Since            time.Time // accepted at or after
	Senders, Targets []wire.PublicKey
	SkipReceipts     bool // omit the IDs that start with "receipt:"
}
