package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// JobEvidence is the job that projects evidence. It exists only in a running relay with
// evidence on.
const JobEvidence = "evidence"

// Projector writes evidence to its sink; see package relay/evidence/embedded. It must be
// safe for concurrent use.
type Projector interface {
	// Due reports whether Pass has work at the given time.
	Due(r store.Reader, at time.Time) (bool, error)
	// Pass projects the events that are due. It returns within minutes, leaving the rest for
	// the next call.
	Pass(ctx context.Context) (detail string, err error)
}

func (l *Local) project(ctx context.Context, _ *jobs.Task) (string, error) {
	return l.o.Projector.Pass(ctx)
}

const listEvidence = "evidence-poison"

// Evidence implements [Service].
func (l *Local) Evidence(ctx context.Context, f Paging) (page Page[evidence.Row], err error) {
	return readList(ctx, l, f, listEvidence, func(v *look) rows[store.Evidence, evidence.Row] {
		return rows[store.Evidence, evidence.Row]{
			read: func(after cursor, each func(store.Evidence) bool) error {
				list, err := v.PoisonEvidence(after.N, min(f.Limit, lookAhead)+1)
				eachAfter(list, nil, nil, each)
				return err
			},
			show: func(e store.Evidence) (evidence.Row, bool, error) { return shownEvent(e), true, nil },
			mark: func(e store.Evidence) cursor { return cursor{List: listEvidence, N: e.ID} },
		}
	})
}

// shownEvent is an event as a person may see it: nobody vouches for what is in the
// payload of another class.
func shownEvent(e store.Evidence) evidence.Row {
	row := embedded.RowOf(e)
	if row.Event.Class != evidence.Metadata {
		row.Event.Payload = json.RawMessage("null")
	}
	return row
}

// The values of EvidenceAction.As.
const (
	EvidenceRequeue = "requeue" // reset its attempts and try again
	EvidenceDiscard = "discard" // delete it
)

// EvidenceAction requeues or discards an event that cannot be projected.
type EvidenceAction struct {
	Action
	ID     int64  `json:"id"`
	As     string `json:"as"` // EvidenceRequeue or EvidenceDiscard, which requires a reason
	DryRun bool   `json:"dry_run,omitempty"`
}

// EvidenceResult holds the event as it was before the action.
type EvidenceResult struct {
	Event  evidence.Row `json:"event"`
	DryRun bool         `json:"dry_run,omitempty"`
}

// evidenceLine is what the relay log says of what a person did about an event.
type evidenceLine struct {
	V      int    `json:"v"`
	Type   string `json:"type"`
	At     string `json:"at"`
	Actor  string `json:"actor"`
	Reason string `json:"reason"`
	ID     int64  `json:"id"`
	Event  string `json:"event_id"`
	Kind   string `json:"event_type"`
	As     string `json:"as"`
}

// ResolveEvidence implements [Service].
func (l *Local) ResolveEvidence(ctx context.Context, a EvidenceAction) (EvidenceResult, error) {
	check := a.check
	if a.As == EvidenceDiscard {
		check = a.checkWhy
	}
	if err := check(); err != nil {
		return EvidenceResult{}, err
	}
	if a.As != EvidenceRequeue && a.As != EvidenceDiscard {
		return EvidenceResult{}, fmt.Errorf("%w: \"as\" must be %s or %s", ErrBadRequest, EvidenceRequeue, EvidenceDiscard)
	}
	now := l.storeTime()
	var was store.Evidence
	err := l.store.Update(ctx, func(tx store.Tx) (err error) {
		if a.As == EvidenceRequeue {
			was, err = embedded.Requeue(tx, a.ID, now)
		} else {
			was, err = embedded.Discard(tx, a.ID)
		}
		if err != nil {
			return err
		}
		line, err := json.Marshal(evidenceLine{V: 1, Type: "relay-resolve-evidence", At: wire.FormatTime(now), Actor: a.Actor, Reason: a.Reason, ID: a.ID,
			Event: embedded.RowOf(was).Event.ID.String(), Kind: was.Type, As: a.As})
		if err == nil {
			err = tx.AppendLog(now, "resolve-evidence", line)
		}
		if err == nil && a.DryRun {
			err = errDry
		}
		return err
	})
	switch {
	case errors.Is(err, evidence.ErrNoEvent):
		return EvidenceResult{}, fmt.Errorf("%w: there is no poison event %d: see agentmbx relay admin evidence list", ErrNotFound, a.ID)
	case err != nil && !errors.Is(err, errDry):
		return EvidenceResult{}, err
	}
	return EvidenceResult{Event: shownEvent(was), DryRun: a.DryRun}, nil
}

// evidenceCounts says how many events stand where, nil for a store that never had any
// and gets none.
func (l *Local) evidenceCounts(r store.Reader) (*evidence.Counts, error) {
	n, err := r.EvidenceCounts()
	if err != nil {
		return nil, err
	}
	any := l.o.Evidence
	for _, of := range n.ByState {
		any = any || of > 0
	}
	if !any {
		return nil, nil
	}
	c := embedded.CountsOf(n)
	return &c, nil
}

// evidenceProblems reports poison events, a failing sink and lost history.
func (l *Local) evidenceProblems(ctx context.Context, s Status) (list []string) {
	if s.Evidence == nil {
		return nil
	}
	if n := s.Evidence.ByState[evidence.Poison]; n > 0 {
		list = append(list, fmt.Sprintf("evidence has poison events (%d) that cannot be projected; requeue or discard them: agentmbx relay admin evidence list", n))
	}
	if j := s.Job(JobEvidence); j != nil && j.Last != nil && j.Last.Outcome == store.OutcomeFailed && !s.Evidence.Oldest.IsZero() {
		list = append(list, "evidence events are waiting because the last projection failed: "+j.Last.Detail)
	}
	if l.o.EvidenceProblem != nil {
		if p := l.o.EvidenceProblem(ctx); p != "" {
			list = append(list, p)
		}
	}
	return list
}
