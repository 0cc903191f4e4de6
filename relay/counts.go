package relay

import (
	"strings"
	"sync/atomic"
)

// Counts is the traffic since the process started. Accepted counts one copy per target,
// and includes the relay's own notices. Duplicates and Refused count each pushed item
// once.
type Counts struct {
	Accepted, Duplicates, Pulled, Acked, Expired, Discarded int64
	// Refused is keyed by the entries of RefusedReasons.
	Refused map[string]int64
}

// RefusedReasons is the fixed list of reasons by which rejected items are counted.
// "malformed" covers every rejection that has no other entry.
var RefusedReasons = []string{"rate", "quota", "target-unknown", "sender-not-accepted", "conflict", "malformed"}

// counts is Counts as it grows. Nobody waits here.
type counts struct {
	duplicates, expired, discarded atomic.Int64
	refused                        [6]atomic.Int64 // in the order of RefusedReasons
}

// rejectionClass is an index in RefusedReasons.
type rejectionClass int

const (
	classRate rejectionClass = iota
	classQuota
	classTargetUnknown
	classSenderNotAccepted
	classConflict
	classMalformed
)

// The protocol fixes these reasons of a rejected item, so they can classify stored rejections.
const (
	reasonRate              = "rate"
	reasonQuota             = "quota:" // a prefix
	reasonTargetUnknown     = "target not enrolled"
	reasonRecipient         = "recipient host " // a prefix, in v1
	reasonSenderNotAccepted = "sender not accepted by target"
	reasonConflict          = "conflict"
)

// parseClass returns the class of a stored rejection, which has only its reason.
func parseClass(reason string) rejectionClass {
	switch {
	case reason == reasonRate:
		return classRate
	case strings.HasPrefix(reason, reasonQuota):
		return classQuota
	case reason == reasonTargetUnknown, strings.HasPrefix(reason, reasonRecipient):
		return classTargetUnknown
	case reason == reasonSenderNotAccepted:
		return classSenderNotAccepted
	case reason == reasonConflict:
		return classConflict
	}
	return classMalformed
}

// LongPolls returns the number of pulls that are waiting for mail.
func (r *Relay) LongPolls() int { return r.polls.count() }

// Counts returns the traffic counters. It does not read the store.
func (r *Relay) Counts() Counts {
	a := &r.activity
	c := Counts{
		Accepted: a.accepted.total.Load(), Duplicates: a.counts.duplicates.Load(), Pulled: a.pulled.total.Load(), Acked: a.acked.Load(),
		Expired: a.counts.expired.Load(), Discarded: a.counts.discarded.Load(), Refused: make(map[string]int64, len(RefusedReasons)),
	}
	for i, why := range RefusedReasons {
		c.Refused[why] = a.counts.refused[i].Load()
	}
	return c
}
