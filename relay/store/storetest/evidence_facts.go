package storetest

import (
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
)

// writeEvidence writes the events whose Aggregate is one of the scope's channels. Delivered
// events are only counted, because store.Reader cannot list them.
func (f *factWriter) writeEvidence(sc Scope) {
	later := epoch0.AddDate(1, 0, 0)
	due, err := f.r.DueEvidence(later, 100_000)
	stale, err2 := f.r.StaleEvidence(later, 100_000)
	poison, err3 := f.r.PoisonEvidence(0, 100_000)
	f.errs = append(f.errs, err, err2, err3)
	for what, list := range [][]store.Evidence{due, stale, poison} {
		for _, e := range list {
			if slices.Contains(sc.Channels, e.Aggregate) {
				one, err := f.r.Evidence(e.ID)
				f.writeLine(err, "evidence %d: %s, alone the same %v", what, eventText(e), one == e)
			}
		}
	}
	if sc.Global {
		counts, err := f.r.EvidenceCounts()
		f.writeLine(err, "evidence %v, oldest %s, claimed %s, delivered %s", counts.ByState, formatTime(counts.Oldest), formatTime(counts.Claimed), formatTime(counts.Delivered))
	}
}

// eventText formats an event without its IDs and sequence number, which depend on other events.
func eventText(e store.Evidence) string {
	return fmt.Sprintf("%s of %s of %x, %s fenced by %s %s %d at %s, %x %q: %s, attempts %d, available %s, claimed %s, delivered %s, reason %q",
		e.Type, e.Aggregate, e.Org, e.Class, e.Resource, e.ResourceID, e.ResourceVersion, formatTime(e.At), e.Digest[:2], e.Payload,
		e.State, e.Attempts, formatTime(e.AvailableAt), formatTime(e.ClaimedAt), formatTime(e.DeliveredAt), e.Reason)
}
