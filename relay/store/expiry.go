package store

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// ExpiryQuery selects one step of a scan for waiting messages: queued envelopes that can expire,
// and whose target has a live enrolment.
type ExpiryQuery struct {
	From  time.Time // see Info.ExpiryFrom
	After time.Time // the End of the previous step, or zero
	Until time.Time // hosts are listed only for messages that expire by then
	// ListFrom, if it is later than From, lists hosts only for messages that were accepted from then.
	ListFrom time.Time
	// Notice is how long before its expiry a message is urgent. For one that is kept less than four
	// times as long, a quarter of that time applies.
	Notice time.Duration
	// Limit is how many queued items of any kind the step examines. It also examines those that
	// expire in the same millisecond as the last.
	Limit int
}

// ExpiryStep describes the waiting messages among the items that an [ExpiryQuery] has examined.
type ExpiryStep struct {
	First time.Time      // the earliest expiry, even after Until; zero if there is no such message
	Hosts []ExpiringHost // in any order
	End   time.Time      // the expiry of the last item; zero if the step did not reach its limit
}

// ExpiringHost is a host with waiting messages, and their earliest times.
type ExpiringHost struct {
	Key       wire.PublicKey
	Name      string
	UrgentAt  time.Time
	ExpiresAt time.Time
}

// ExpiryReader examines a limited number of items in the order of their expiry.
type ExpiryReader interface {
	// ScanExpiry takes one step of a scan for waiting messages.
	ScanExpiry(q ExpiryQuery) (ExpiryStep, error)
	// CountShortLived counts the items that were accepted at or after from, and expire less than
	// retention after their acceptance. It examines about limit queued items and as many held ones,
	// and sets more if there may be others.
	CountShortLived(from time.Time, retention time.Duration, limit int) (n int64, more bool, err error)
}
