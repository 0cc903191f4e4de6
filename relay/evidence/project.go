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
)

// projection is a batch on its way into the sink.
type projection struct {
	*Relay
	rows     []Row
	outcomes []Outcome       // of each row; without a State while it is open
	written  []int           // places of those that the sink took, until their fences were looked at again
	dead     map[int]Fencing // what those are found to be whose resource was deleted, by their places; open until bury

	database, sink error // the first that each failed with
}

// project brings a batch to the sink. What that took is open until checkAgain.
func (r *Relay) project(ctx context.Context, rows []Row) *projection {
	p := &projection{Relay: r, rows: rows, outcomes: make([]Outcome, len(rows)), dead: map[int]Fencing{}}
	for i, row := range rows {
		p.outcomes[i] = Outcome{ID: row.ID, Attempts: row.Attempts, ClaimedAt: row.ClaimedAt}
		if row.Attempts > r.o.MaxAttempts {
			p.poison(i, fmt.Errorf("after %d attempts: the relay stopped or crashed during the last one", row.Attempts-1))
		} else if why := Projectable(row.Event); why != nil {
			p.poison(i, why)
		}
	}
	if _, fenced := r.o.Sink.(FencedSink); !fenced {
		p.checkFences(ctx)
	}
	p.hand(ctx)
	return p
}

// open lists the places of the rows of which nothing is known yet.
func (p *projection) open() (places []int) {
	for i, o := range p.outcomes {
		if _, dead := p.dead[i]; o.State == "" && !dead {
			places = append(places, i)
		}
	}
	return places
}

func (p *projection) events(places []int) []Event {
	events := make([]Event, len(places))
	for n, i := range places {
		events[n] = p.rows[i].Event
	}
	return events
}

// doubts is how many events in a row the sink may refuse, each alone, before it is taken
// to fail whatever it is given.
const doubts = 5

// hand gives the open rows to the sink. When it fails with all of them it is given each
// alone, so that one which it can't bear holds up no other. Such a one is known by this:
// the sink takes another one after it. All others are the sink's failure.
func (p *projection) hand(ctx context.Context) {
	places := p.open()
	if len(places) == 0 {
		return
	}
	failure := p.write(ctx, places)
	if failure == nil {
		return
	}
	if errors.Is(failure, ErrSinkMisconfigured) {
		p.sinkFailed(places, failure)
		return
	}
	var doubted []int
	why := map[int]error{}
	rest := places
	for len(places) > 1 && len(rest) > 0 && len(doubted) < doubts && ctx.Err() == nil {
		i := rest[0]
		rest = rest[1:]
		if why[i] = p.write(ctx, []int{i}); why[i] != nil {
			doubted = append(doubted, i)
			continue
		}
		for _, d := range doubted {
			p.retry(d, sinkFailure(why[d]))
		}
		doubted = nil
	}
	if rest = append(doubted, rest...); len(rest) > 0 {
		p.sinkFailed(rest, failure)
		return
	}
	p.o.Log.Warn("evidence: the sink rejected a batch, so its events were sent one at a time", "err", failure)
}

// checkFences leaves those rows open whose resource is alive. What was deleted is
// buried at the sink later: events about it may have come there before.
func (p *projection) checkFences(ctx context.Context) {
	places := p.open()
	found := p.fences(ctx, places)
	for _, i := range places {
		switch f := found[i]; {
		case f == Tombstoned:
			p.dead[i] = f
		case f != Alive && f != "": // if the lookup failed, a retry is already scheduled
			p.poison(i, &FenceError{f})
		}
	}
}

// write passes rows to the sink in one call. Rows that a FencedSink accepts are delivered.
// Those that another sink accepts still need their fences checked again.
func (p *projection) write(ctx context.Context, places []int) (err error) {
	var found map[int]Fencing
	var failed map[int]error
	began := p.o.Now()
	sink, fenced := p.o.Sink.(FencedSink)
	if fenced {
		found, failed, err = sink.WriteFenced(ctx, p.events(places))
	} else {
		failed, err = p.o.Sink.Write(ctx, p.events(places))
	}
	if p.o.Watch != nil {
		p.o.Watch.Wrote(p.o.Now().Sub(began))
	}
	if err != nil {
		return err
	}
	for n, i := range places {
		switch f, ok := found[n]; {
		case ok && f != Alive:
			p.poison(i, &FenceError{f})
		case failed[n] != nil:
			p.poison(i, failed[n])
		case fenced:
			p.outcomes[i].State = Delivered
		default:
			p.written = append(p.written, i)
		}
	}
	return nil
}

// checkAgain looks at the fences of what was written once more, before any of it
// counts as delivered: what was deleted while it was on its way is buried. What is
// deleted later is deleted with the event in its place, where whoever does it finds
// it. A crash before this look has the rows recovered, and looked at again.
func (p *projection) checkAgain(ctx context.Context) {
	found := p.fences(ctx, p.written)
	for _, i := range p.written {
		switch f := found[i]; {
		case f == Tombstoned, f == NotFound:
			p.dead[i] = f
		case f != "": // also a newer version: it was the right one a moment ago
			p.outcomes[i].State = Delivered
		}
	}
}

// fences looks up what rows are fenced by, each resource once, and answers what was
// found by the rows' places. Those whose look-up failed are tried again.
func (p *projection) fences(ctx context.Context, places []int) map[int]Fencing {
	type resource struct {
		org uuid.UUID
		Fence
	}
	type answer struct {
		found Fencing
		err   error
	}
	known := make(map[resource]answer)
	found := make(map[int]Fencing, len(places))
	for _, i := range places {
		e := p.rows[i].Event
		of := resource{e.OrgID, e.Fence}
		a, is := known[of]
		if !is {
			began := p.o.Now()
			a.found, a.err = p.o.Outbox.Fence(ctx, e)
			if a.err != nil {
				a.found = ""
			}
			if p.o.Watch != nil {
				p.o.Watch.Fenced(a.found, p.o.Now().Sub(began))
			}
			known[of] = a
		}
		if a.err != nil {
			err := fmt.Errorf("check the session: %w", a.err)
			p.database = cmp.Or(p.database, err)
			p.retry(i, err)
			continue
		}
		found[i] = a.found
	}
	return found
}

// bury hides at the sink what the dead rows are about, and makes them poison. Until the
// sink has done it they are tried again. It answers their outcomes.
func (p *projection) bury(ctx context.Context) (outcomes []Outcome) {
	places := slices.Sorted(maps.Keys(p.dead))
	events := p.events(places)
	for n, i := range places {
		if p.dead[i] == Tombstoned {
			events[n].Fence.Version = math.MaxInt64 // it is gone in every version
		}
	}
	if err := p.o.Sink.Bury(ctx, events); err != nil {
		p.sinkFailed(places, fmt.Errorf("tombstone deleted sessions: %w", err))
	} else {
		for _, i := range places {
			why := error(&FenceError{p.dead[i]})
			if slices.Contains(p.written, i) {
				why = fmt.Errorf("%w after projection began, so the sink hides the event", why)
			}
			p.poison(i, why)
		}
	}
	for _, i := range places {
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

// sinkFailed has rows tried again with which the sink failed as a whole.
func (p *projection) sinkFailed(places []int, err error) {
	p.sink = cmp.Or(p.sink, fmt.Errorf("write to the sink: %w", err))
	for _, i := range places {
		err := sinkFailure(err)
		if p.o.Patient || errors.Is(err, ErrSinkMisconfigured) {
			p.again(i, Pending, err)
		} else {
			p.retry(i, err)
		}
	}
}

func (p *projection) poison(i int, why error) {
	p.outcomes[i].State, p.outcomes[i].Reason = Poison, reason(why)
}

// retry has a row tried again, unless this was its last attempt.
func (p *projection) retry(i int, why error) {
	o := &p.outcomes[i]
	if o.Attempts >= p.o.MaxAttempts {
		p.poison(i, fmt.Errorf("%d attempts failed; last error: %w", o.Attempts, why))
		return
	}
	p.again(i, Failed, why)
}

func (p *projection) again(i int, as State, why error) {
	o := &p.outcomes[i]
	o.State, o.Reason, o.AvailableAt = as, reason(why), p.o.Now().Add(Backoff(o.Attempts))
}

const maxReason = 300 // characters

// reason is an error as it is stored with a row: one line, not a long one.
func reason(err error) string {
	text := []rune(strings.Join(strings.Fields(strings.ToValidUTF8(err.Error(), "�")), " "))
	if len(text) > maxReason {
		text = append(text[:maxReason-1], '…')
	}
	return string(text)
}
