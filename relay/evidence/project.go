package evidence

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/util/display"
)

// projection tracks one batch of claimed rows.
type projection struct {
	*Relay
	rows     []Row
	outcomes []Outcome       // one per row; State is empty until the row is decided
	written  []int           // indexes of rows that the sink accepted and whose fences must be checked again
	deleted  map[int]Fencing // by index, rows whose resource is gone; tombstoneDeleted decides them

	databaseErr, sinkErr error // the first failure of each
}

// projectBatch validates rows and writes them to the sink. Rows in written stay undecided
// until recheckFences.
func (r *Relay) projectBatch(ctx context.Context, rows []Row) *projection {
	p := &projection{Relay: r, rows: rows, outcomes: make([]Outcome, len(rows)), deleted: map[int]Fencing{}}
	for i, row := range rows {
		p.outcomes[i] = Outcome{ID: row.ID, Attempts: row.Attempts, ClaimedAt: row.ClaimedAt}
		if row.Attempts > r.options.MaxAttempts {
			p.markPoison(i, fmt.Errorf("after %s: the relay stopped or crashed during the last one", display.Plural(row.Attempts-1, "attempt")))
		} else if why := CheckProjectable(row.Event); why != nil {
			p.markPoison(i, why)
		}
	}
	if _, fenced := r.options.Sink.(FencedSink); !fenced {
		p.checkFences(ctx)
	}
	p.writeBatch(ctx)
	return p
}

// undecidedRows returns the indexes of the rows that have no outcome and are not in deleted.
func (p *projection) undecidedRows() (indexes []int) {
	for i, o := range p.outcomes {
		if _, deleted := p.deleted[i]; o.State == "" && !deleted {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

func (p *projection) eventsAt(indexes []int) []Event {
	events := make([]Event, len(indexes))
	for n, i := range indexes {
		events[n] = p.rows[i].Event
	}
	return events
}

// maxConsecutiveFailures is the number of failed single-event writes in a row after which
// the sink is assumed to be down.
const maxConsecutiveFailures = 5

// writeBatch writes the undecided rows to the sink. If that fails, it writes them one at a
// time, so that one bad event does not block the others. A failure is blamed on the event
// only if the sink accepts a later one. Otherwise it counts as a failure of the sink.
func (p *projection) writeBatch(ctx context.Context) {
	indexes := p.undecidedRows()
	if len(indexes) == 0 {
		return
	}
	failure := p.writeRows(ctx, indexes)
	if failure == nil {
		return
	}
	if errors.Is(failure, ErrSinkMisconfigured) {
		p.recordSinkFailure(indexes, failure)
		return
	}
	var suspects []int
	why := map[int]error{}
	rest := indexes
	for len(indexes) > 1 && len(rest) > 0 && len(suspects) < maxConsecutiveFailures && ctx.Err() == nil {
		i := rest[0]
		rest = rest[1:]
		if why[i] = p.writeRows(ctx, []int{i}); why[i] != nil {
			suspects = append(suspects, i)
			continue
		}
		for _, d := range suspects {
			p.retryOrPoison(d, sinkFailure(why[d]))
		}
		suspects = nil
	}
	if rest = append(suspects, rest...); len(rest) > 0 {
		p.recordSinkFailure(rest, failure)
		return
	}
	p.options.Log.Warn("evidence: the sink rejected a batch, so its events were sent one at a time", "err", failure)
}

// checkFences leaves only rows with a live resource undecided. A deleted resource is
// tombstoned in the sink later, because the sink may hold its earlier events.
func (p *projection) checkFences(ctx context.Context) {
	indexes := p.undecidedRows()
	found := p.lookUpFences(ctx, indexes)
	for _, i := range indexes {
		switch f := found[i]; {
		case f == Tombstoned:
			p.deleted[i] = f
		case f != Alive && f != "": // if the lookup failed, a retry is already scheduled
			p.markPoison(i, &FenceError{f})
		}
	}
}

// writeRows passes rows to the sink in one call. A row's resource may have been deleted since
// checkFences. A FencedSink checks that as it writes, so the rows that it accepts are delivered.
// With any other sink, they stay undecided until their fences have been checked again.
func (p *projection) writeRows(ctx context.Context, indexes []int) (err error) {
	var found map[int]Fencing
	var failed map[int]error
	began := p.options.Now()
	sink, fenced := p.options.Sink.(FencedSink)
	if fenced {
		found, failed, err = sink.WriteFenced(ctx, p.eventsAt(indexes))
	} else {
		failed, err = p.options.Sink.Write(ctx, p.eventsAt(indexes))
	}
	if p.options.Watch != nil {
		p.options.Watch.Wrote(p.options.Now().Sub(began))
	}
	if err != nil {
		return err
	}
	for n, i := range indexes {
		switch f, ok := found[n]; {
		case ok && f != Alive:
			p.markPoison(i, &FenceError{f})
		case failed[n] != nil:
			p.markPoison(i, failed[n])
		case fenced:
			p.outcomes[i].State = Delivered
		default:
			p.written = append(p.written, i)
		}
	}
	return nil
}

// recheckFences checks the fences of the written rows again before they count as delivered,
// so that a resource deleted during the write is tombstoned. A later deletion finds the
// event already in the sink. After a crash before this check, the rows are recovered and
// checked again.
func (p *projection) recheckFences(ctx context.Context) {
	found := p.lookUpFences(ctx, p.written)
	for _, i := range p.written {
		switch f := found[i]; {
		case f == Tombstoned, f == NotFound:
			p.deleted[i] = f
		case f != "": // including StaleVersion, because the version matched before the write
			p.outcomes[i].State = Delivered
		}
	}
}

// lookUpFences looks up each distinct resource once and returns the results by row index. A
// row whose lookup fails is scheduled for a retry and left out.
func (p *projection) lookUpFences(ctx context.Context, indexes []int) map[int]Fencing {
	type resource struct {
		org uuid.UUID
		Fence
	}
	type lookup struct {
		found Fencing
		err   error
	}
	known := make(map[resource]lookup)
	found := make(map[int]Fencing, len(indexes))
	for _, i := range indexes {
		e := p.rows[i].Event
		of := resource{e.OrgID, e.Fence}
		a, ok := known[of]
		if !ok {
			began := p.options.Now()
			a.found, a.err = p.options.Outbox.Fence(ctx, e)
			if a.err != nil {
				a.found = ""
			}
			if p.options.Watch != nil {
				p.options.Watch.Fenced(a.found, p.options.Now().Sub(began))
			}
			known[of] = a
		}
		if a.err != nil {
			err := fmt.Errorf("check the session: %w", a.err)
			p.databaseErr = cmp.Or(p.databaseErr, err)
			p.retryOrPoison(i, err)
			continue
		}
		found[i] = a.found
	}
	return found
}

// tombstoneDeleted tombstones the deleted resources in the sink, marks their rows poison
// and returns those rows' outcomes. If the sink fails, the rows are retried instead.
func (p *projection) tombstoneDeleted(ctx context.Context) (outcomes []Outcome) {
	indexes := slices.Sorted(maps.Keys(p.deleted))
	events := p.eventsAt(indexes)
	for n, i := range indexes {
		if p.deleted[i] == Tombstoned {
			events[n].Fence.Version = math.MaxInt64 // cover every version
		}
	}
	if err := p.options.Sink.Bury(ctx, events); err != nil {
		p.recordSinkFailure(indexes, fmt.Errorf("tombstone deleted sessions: %w", err))
	} else {
		for _, i := range indexes {
			why := error(&FenceError{p.deleted[i]})
			if slices.Contains(p.written, i) {
				why = fmt.Errorf("%w after projection began, so the sink hides the event", why)
			}
			p.markPoison(i, why)
		}
	}
	for _, i := range indexes {
		outcomes = append(outcomes, p.outcomes[i])
	}
	return outcomes
}

// FenceError reports that an event's session is not alive at the event's version.
type FenceError struct{ Found Fencing }

func (e *FenceError) Error() string {
	cause := "its session was not found"
	switch e.Found {
	case Tombstoned:
		cause = "its session was deleted"
	case StaleVersion:
		cause = "its session has a different version"
	}
	return fmt.Sprintf("%s (fence %s)", cause, e.Found)
}

func sinkFailure(err error) error { return fmt.Errorf("the sink failed: %w", err) }

// recordSinkFailure schedules a retry for rows after a failure of the whole sink.
func (p *projection) recordSinkFailure(indexes []int, err error) {
	if p.sinkErr == nil {
		p.sinkErr = fmt.Errorf("write to the sink: %w", err)
	}
	for _, i := range indexes {
		err := sinkFailure(err)
		if p.options.Patient || errors.Is(err, ErrSinkMisconfigured) {
			p.scheduleRetry(i, Pending, err)
		} else {
			p.retryOrPoison(i, err)
		}
	}
}

func (p *projection) markPoison(i int, why error) {
	p.outcomes[i].State, p.outcomes[i].Reason = Poison, formatReason(why)
}

// retryOrPoison schedules a retry, or marks the row poison after its last attempt.
func (p *projection) retryOrPoison(i int, why error) {
	o := &p.outcomes[i]
	if o.Attempts >= p.options.MaxAttempts {
		p.markPoison(i, fmt.Errorf("%s failed; last error: %w", display.Plural(o.Attempts, "attempt"), why))
		return
	}
	p.scheduleRetry(i, Failed, why)
}

func (p *projection) scheduleRetry(i int, as State, why error) {
	o := &p.outcomes[i]
	o.State, o.Reason, o.AvailableAt = as, formatReason(why), p.options.Now().Add(Backoff(o.Attempts))
}

const maxReason = 300 // characters

// formatReason returns err as one line of at most maxReason characters.
func formatReason(err error) string {
	text := []rune(strings.Join(strings.Fields(strings.ToValidUTF8(err.Error(), "�")), " "))
	if len(text) > maxReason {
		text = append(text[:maxReason-1], '…')
	}
	return string(text)
}
