package service_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func withEvidence(o *service.Options) { o.Evidence = true }

// events returns the type and payload of each event that is waiting to be projected.
func (r *rig) events() (list []string) {
	r.T.Helper()
	if err := r.Store.View(r.T.Context(), func(v store.Reader) error {
		due, err := v.DueEvidence(r.Now(), 1000)
		for _, e := range due {
			if why := evidence.CheckProjectable(embedded.RowOf(e).Event); why != nil {
				r.T.Errorf("%s: %v; want an event that can be projected", e.Type, why)
			}
			list = append(list, e.Type+" "+e.Payload)
		}
		return err
	}); err != nil {
		r.T.Fatal(err)
	}
	return list
}

func TestBackupAndDrillAreEvents(t *testing.T) {
	t.Parallel()
	r := newRig(t, withEvidence)
	r.RunJob(admin.JobBackup, nil)
	r.RunJob(admin.JobDrill, admin.DrillArgs{})
	got := r.events()
	if len(got) != 2 || !strings.HasPrefix(got[0], `relay.backup {"asked_by":"test","bytes":`) || !strings.Contains(got[1], `relay.drill {"asked_by":"test","checks":`) || !strings.Contains(got[1], `"passed":true`) {
		t.Errorf("got %q; want a backup and a drill", got)
	}
	off := newRig(t)
	off.RunJob(admin.JobBackup, nil)
	if got := off.events(); len(got) != 0 {
		t.Errorf("off: got %q; want none", got)
	}
	if s, err := off.Status(t.Context()); err != nil || s.Evidence != nil {
		t.Errorf("off: got %+v, %v; want no counts", s.Evidence, err)
	}
}

// poison adds n events that cannot be projected, numbered from 1.
func (r *rig) poison(n int) (ids []int64) {
	r.T.Helper()
	r.Update(func(tx store.Tx) error {
		ids = nil
		for i := range n {
			e := store.Evidence{Org: [16]byte{1}, Aggregate: fmt.Sprint("host ", i+1), Type: evidence.RelayAccepted, ResourceID: "x", At: r.Now(), Payload: "{}"}
			if err := tx.AddEvidence(e); err != nil {
				return err
			}
			due, err := tx.DueEvidence(r.Now(), 1)
			if err != nil {
				return err
			}
			e = due[0]
			e.State, e.ClaimedAt, e.Attempts, e.Reason = store.EvidencePoison, r.Now(), 8, "the sink failed"
			if err := tx.MoveEvidence(e); err != nil {
				return err
			}
			ids = append(ids, e.ID)
		}
		return nil
	})
	return ids
}

// Poison events are listed and reported as a problem. Requeuing or discarding one is
// logged, and a dry run changes nothing.
func TestPoisonedEvidence(t *testing.T) {
	t.Parallel()
	r := newRig(t, withEvidence)
	ids := r.poison(5)
	l := listerOf("evidence", func(ctx context.Context, p admin.Paging) (admin.Page[evidence.Row], error) { return r.Evidence(ctx, p) },
		func(e evidence.Row) string { return e.Event.Aggregate + ": " + e.Reason })
	for limit := range 6 {
		if got := strings.Join(l.readAll(t, limit+1, func(int) {}), ", "); got != "host 5: the sink failed, host 4: the sink failed, host 3: the sink failed, host 2: the sink failed, host 1: the sink failed" {
			t.Errorf("pages of %d: got %s; want all five, the last first", limit+1, got)
		}
	}
	s, err := r.Status(t.Context())
	if err != nil || s.Evidence == nil || s.Evidence.ByState[evidence.Poison] != 5 || !strings.Contains(strings.Join(s.Problems, "\n"), "poison events (5)") {
		t.Errorf("got %+v, %q, %v; want five, and a problem", s.Evidence, s.Problems, err)
	}
	why := admin.Action{Actor: "anna", Reason: "looked"}
	for _, tt := range []struct {
		name string
		a    admin.EvidenceAction
		kind error
		left int64
	}{
		{"dry", admin.EvidenceAction{Action: why, ID: ids[0], As: admin.EvidenceDiscard, DryRun: true}, nil, 5},
		{"discard", admin.EvidenceAction{Action: why, ID: ids[0], As: admin.EvidenceDiscard}, nil, 4},
		{"discard again", admin.EvidenceAction{Action: why, ID: ids[0], As: admin.EvidenceDiscard}, errkind.ErrNotFound, 4},
		{"requeue", admin.EvidenceAction{Action: admin.Action{Actor: "anna"}, ID: ids[1], As: admin.EvidenceRequeue}, nil, 3},
		{"requeue again", admin.EvidenceAction{Action: why, ID: ids[1], As: admin.EvidenceRequeue}, errkind.ErrNotFound, 3},
		{"discard without a reason", admin.EvidenceAction{Action: admin.Action{Actor: "anna"}, ID: ids[2], As: admin.EvidenceDiscard}, errkind.ErrBadRequest, 3},
		{"neither", admin.EvidenceAction{Action: why, ID: ids[2], As: "delivered"}, errkind.ErrBadRequest, 3},
		{"no actor", admin.EvidenceAction{ID: ids[2], As: admin.EvidenceRequeue}, errkind.ErrBadRequest, 3},
	} {
		res, err := r.ResolveEvidence(t.Context(), tt.a)
		if !errors.Is(err, tt.kind) || err == nil && (res.Event.ID != tt.a.ID || res.DryRun != tt.a.DryRun) {
			t.Errorf("%s: got %+v, %v; want %v", tt.name, res, err, tt.kind)
		}
		if s, err := r.Status(t.Context()); err != nil || s.Evidence.ByState[evidence.Poison] != tt.left {
			t.Errorf("%s: got %+v, %v; want %d left", tt.name, s.Evidence, err, tt.left)
		}
	}
	lines := r.logged("resolve-evidence")
	var line struct{ Actor, As string }
	if len(lines) != 2 || json.Unmarshal(lines[1].Receipt, &line) != nil || line.Actor != "anna" || line.As != "discard" {
		t.Errorf("got %v; want the two that were done", lines)
	}
	if _, err := admin.ReadOnly(r.Local).ResolveEvidence(t.Context(), admin.EvidenceAction{Action: why, ID: ids[2], As: admin.EvidenceRequeue}); !errors.Is(err, errkind.ErrRefused) {
		t.Errorf("read-only: got %v; want it refused", err)
	}
}

// fakeProjector has work until its first pass.
type fakeProjector struct{ done chan struct{} }

func (p fakeProjector) Due(store.Reader, time.Time) (bool, error) {
	select {
	case <-p.done:
		return false, nil
	default:
		return true, nil
	}
}

func (p fakeProjector) Pass(context.Context) (string, error) {
	close(p.done)
	return "1 delivered", nil
}

// The scheduler runs the projector when it has work.
func TestEvidenceJob(t *testing.T) {
	t.Parallel()
	p := fakeProjector{make(chan struct{})}
	r := newRig(t, withEvidence, func(o *service.Options) {
		servicetest.ProcessOf(o).Has.Projector = p
		o.BackupSchedule, o.DrillSchedule = "", ""
	})
	r.RunScheduler()
	testkit.Receive(t, "a pass of the projector", p.done)
}

// failingProjector is a projector whose sink is unavailable.
type failingProjector struct{ fakeProjector }

func (failingProjector) Pass(context.Context) (string, error) {
	return "", errors.New("the sink is unavailable")
}

func TestFailingSinkIsAProblemWhileEventsWait(t *testing.T) {
	t.Parallel()
	r := newRig(t, withEvidence, func(o *service.Options) { servicetest.ProcessOf(o).Has.Projector = failingProjector{} })
	r.RunJob(admin.JobEvidence, nil)
	for _, want := range []bool{false, true} {
		s, err := r.Status(t.Context())
		if got := strings.Contains(strings.Join(s.Problems, "\n"), "the sink is unavailable"); err != nil || got != want {
			t.Errorf("got %q, %v; want the sink reported: %v", s.Problems, err, want)
		}
		r.RunJob(admin.JobBackup, nil) // records an event
	}
}
