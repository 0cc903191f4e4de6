package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Projector writes evidence to its sink; see package relay/evidence/embedded. It must be
// safe for concurrent use.
type Projector interface {
	// Due reports whether Pass has work at the given time.
	Due(r store.Reader, at time.Time) (bool, error)
	// Pass projects the events that are due. It returns within minutes, leaving the rest for
	// the next call.
	Pass(ctx context.Context) (detail string, err error)
}

const listEvidence = "evidence-poison"

// Evidence implements [admin.API].
func (l *Local) Evidence(ctx context.Context, f admin.Paging) (page admin.Page[evidence.Row], err error) {
	return l.readList(ctx, f, listEvidence, func(snap *snapshot) rowSource[store.Evidence, evidence.Row] {
		return rowSource[store.Evidence, evidence.Row]{
			read: func(after cursor, each func(store.Evidence) bool) error {
				list, err := snap.PoisonEvidence(after.N, min(f.Limit, rowBatch)+1)
				eachAfter(list, nil, nil, each)
				return err
			},
			render:   func(e store.Evidence) (evidence.Row, bool, error) { return eventView(e), true, nil },
			cursorOf: func(e store.Evidence) cursor { return cursor{List: listEvidence, N: e.ID} },
		}
	})
}

// eventView converts an event for display. It hides the payload unless the event's class is
// Metadata, because other payloads may contain anything.
func eventView(e store.Evidence) evidence.Row {
	row := embedded.RowOf(e)
	if row.Event.Class != evidence.Metadata {
		row.Event.Payload = json.RawMessage("null")
	}
	return row
}

// evidenceLogEntry is the relay log entry for an operator's action on an evidence event.
type evidenceLogEntry struct {
	logHeader
	ID    int64  `json:"id"`
	Event string `json:"event_id"`
	Kind  string `json:"event_type"`
	As    string `json:"as"`
}

// ResolveEvidence implements [admin.API].
func (l *Local) ResolveEvidence(ctx context.Context, a admin.EvidenceAction) (admin.EvidenceResult, error) {
	if err := a.Validate(a.As == admin.EvidenceDiscard); err != nil {
		return admin.EvidenceResult{}, err
	}
	if a.As != admin.EvidenceRequeue && a.As != admin.EvidenceDiscard {
		return admin.EvidenceResult{}, fmt.Errorf("%w: \"as\" must be %s or %s", errkind.ErrBadRequest, admin.EvidenceRequeue, admin.EvidenceDiscard)
	}
	var was store.Evidence
	err := l.applyLogged(ctx, "resolve-evidence", a.Action, a.DryRun, func(tx store.Tx, now time.Time, h logHeader) (_ any, err error) {
		if a.As == admin.EvidenceRequeue {
			was, err = embedded.Requeue(tx, a.ID, now)
		} else {
			was, err = embedded.Discard(tx, a.ID)
		}
		if err != nil {
			return nil, err
		}
		return evidenceLogEntry{h, a.ID, embedded.RowOf(was).Event.ID.String(), was.Type, a.As}, nil
	})
	switch {
	case errors.Is(err, evidence.ErrNoEvent):
		return admin.EvidenceResult{}, fmt.Errorf("%w: there is no poison event %d: see agentmbx relay admin evidence list", errkind.ErrNotFound, a.ID)
	case err != nil:
		return admin.EvidenceResult{}, err
	}
	return admin.EvidenceResult{Event: eventView(was), DryRun: a.DryRun}, nil
}

// evidenceCounts returns the number of events in each state. It returns nil if evidence is
// off and the store has no events.
func (l *Local) evidenceCounts(r store.Reader) (*evidence.Counts, error) {
	n, err := r.EvidenceCounts()
	if err != nil {
		return nil, err
	}
	hasEvents := slices.ContainsFunc(store.EvidenceStates, func(state string) bool { return n.ByState[state] > 0 })
	if !hasEvents && !l.o.Evidence {
		return nil, nil
	}
	return new(embedded.CountsOf(n)), nil
}

// evidenceConditions reports poison events and a failing sink.
func evidenceConditions(s admin.Status, inherited inheritance) (found []health.Condition) {
	if s.Evidence == nil {
		return nil
	}
	if n := s.Evidence.ByState[evidence.Poison]; n > 0 && n != inherited.Poison {
		found = append(found, health.EvidencePoison.When(fmt.Sprintf("evidence has poison events (%d) that cannot be projected; requeue or discard them: agentmbx relay admin evidence list", n)))
	}
	if j := s.Job(admin.JobEvidence); j != nil && j.Last != nil && j.Last.Outcome == store.OutcomeFailed && !s.Evidence.Oldest.IsZero() {
		found = append(found, health.EvidenceWaiting.When(health.EvidenceWaiting.Summary+": "+j.Last.Detail))
	}
	return found
}

// rebuildLogEntry is the relay log entry of a rebuild.
type rebuildLogEntry struct {
	logHeader
	Replayed int64 `json:"replayed"`
}

// RebuildEvidence implements [admin.API].
func (l *Local) RebuildEvidence(ctx context.Context, a admin.RebuildAction) (admin.RebuildResult, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return admin.RebuildResult{}, err
	}
	if !l.o.Evidence {
		return admin.RebuildResult{}, fmt.Errorf("%w: evidence is off: restart the relay with MBX_EVIDENCE=on first", errkind.ErrRefused)
	}
	now := l.now()
	n, err := embedded.Rebuild(ctx, l.o.Store, now, a.DryRun, func(tx store.Tx, replayed int64) error {
		if l.parts.Projector != nil { // even with no events, a pass resumes watching the file
			if err := jobs.MarkDue(tx, admin.JobEvidence, "a rebuild"); err != nil {
				return err
			}
		}
		return store.AppendLog(tx, now, "rebuild-evidence", rebuildLogEntry{newLogHeader("rebuild-evidence", now, a.Action), replayed})
	})
	if err != nil {
		return admin.RebuildResult{}, err
	}
	return admin.RebuildResult{Replayed: n, DryRun: a.DryRun}, nil
}
