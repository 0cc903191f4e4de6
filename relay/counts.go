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

// pushed counts an item that was not accepted: those that were are effects.
func (c *counts) pushed(o outcome) {
	if o.status == StatusDuplicate {
		c.duplicates.Add(1)
	} else if why, ok := strings.CutPrefix(o.status, rejected); ok {
		c.refuse(why, 1)
	}
}

func (c *counts) refuse(why string, items int) { c.refused[reasonIndex(why)].Add(int64(items)) }

// reasonIndex returns the index in RefusedReasons for the text after "rejected:".
func reasonIndex(why string) int {
	switch {
	case why == "rate":
		return 0
	case strings.HasPrefix(why, "quota:"):
		return 1
	case why == "target not enrolled", strings.HasPrefix(why, "recipient host "): // as v1 says it
		return 2
	case why == "sender not accepted by target":
		return 3
	case why == "conflict":
		return 4
	}
	return 5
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
