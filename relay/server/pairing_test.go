package server_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// enrolJob enrols a new job on an open relay.
func (r *rig) enrolJob(deadline time.Time) *wiretest.Host {
	r.t.Helper()
	job := wiretest.NewJob()
	body := enrolBody(job, r.challenge(job))
	body["proof"] = m{"deadline_ms": deadline.UnixMilli()}
	r.call(nil, "POST", "/v1/relay/enrol", body).wantStatus(200)
	return job
}

// FuzzJobPairing sends arbitrary bodies to the pairing endpoints, as a job and as the host of a pool. None
// may cause a 5xx response, or store a slot that the host would reject.
func FuzzJobPairing(f *testing.F) {
	r := newRig(f, noRates, limits(func(l *relay.Limits) { l.MaxWaitS = 0 }))
	deadline := r.Clock.Now().Add(time.Hour)
	worker, job := r.enrol("worker"), r.enrolJob(deadline)
	link := wire.LinkKey{Key: [32]byte{1}, Host: worker.Name, HostKey: worker.Pub()}
	slot := wire.PairSlot{ID: wire.LinkKey{}.SlotID(), Pool: link.SlotID(), Expires: deadline.UnixMilli()}
	offer := m{"slots": []wire.PairSlot{slot}}
	r.call(worker, "POST", "/v2/relay/pairing/offers", offer).wantStatus(200)
	for _, ms := range []int64{deadline.UnixMilli(), 0, 1, -1, 1 << 53, 1<<63 - 1} {
		q := link.JobRequest(job.Pub(), time.UnixMilli(ms))
		f.Add(encode(m{"inviter": worker.Pub(), "id": link.SlotID(), "request": q}))
		f.Add(encode(m{"slots": []m{{"id": slot.ID, "pool": slot.Pool, "expires_ms": ms, "left": true, "reply": link.Reply(q, wire.PairAccepted)}}}))
	}
	for _, value := range []any{"", "x", "0123456789ab", slot.ID, 1, nil} {
		f.Add(encode(m{"id": value}))
		f.Add(encode(m{"slots": []m{{"id": slot.ID, "pool": value, "expires_ms": 1}}}))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		r := &rig{t: t, Rig: r.Rig, direct: true, server: r.server}
		for _, from := range []*wiretest.Host{job, worker} {
			for _, path := range []string{"invite", "requests", "offers"} {
				if got := r.call(from, "POST", "/v2/relay/pairing/"+path, body); got.status >= 500 {
					t.Errorf("%s of %s: got %d %s", path, from.Name, got.status, got.body)
				}
			}
		}
		var stored struct{ Slots []wire.PairSlot }
		r.call(worker, "POST", "/v2/relay/pairing/offers", offer).wantStatus(200).decodeInto(&stored)
		if len(stored.Slots) != 1 || !stored.Slots[0].WellFormed() || stored.Slots[0].Left {
			t.Errorf("got the slots %+v; want one that is well formed and free", stored.Slots)
		}
	})
}
