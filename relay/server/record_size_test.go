package server_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// padRecord adds an unknown member that gives a canonical record the given size.
func padRecord(record []byte, size int) []byte {
	return fmt.Appendf(nil, `{"a":"%s",%s`, strings.Repeat("x", size-len(record)-7), record[1:])
}

func (r *rig) publishRecord(h *wiretest.Host, path, name string, record []byte) *reply {
	return r.call(h, "POST", path, fmt.Sprintf(`{%q:%s,"sig":%q}`, name, record, h.Key.Sign(record)))
}

func TestLargestRecords(t *testing.T) {
	r := newRig(t, noRates)
	h := r.enrol(strings.Repeat("h", 63))
	keys := slices.Repeat([]wire.PublicKey{h.Pub()}, 2*wire.MaxSenders)
	list, _ := wire.MakeSenderList(h.Key, keys, t0)
	r.publishRecord(h, "/v2/relay/senders", "list", list).wantStatus(400, "BAD_LIST")
	list, _ = wire.MakeSenderList(h.Key, keys[:wire.MaxSenders], t0)
	r.publishRecord(h, "/v2/relay/senders", "list", padRecord(list, 50<<10+1)).wantStatus(400, "BAD_LIST")
	r.publishRecord(h, "/v2/relay/senders", "list", padRecord(list, 50<<10)).wantStatus(200)

	ad, _ := wire.MakeEncAd(h.Key, h.Name, h.Enc.Public(), t0, t0.Add(time.Hour))
	r.publishRecord(h, "/v2/relay/enc-key", "ad", padRecord(ad, 4<<10+1)).wantStatus(400, "BAD_AD")
	r.publishRecord(h, "/v2/relay/enc-key", "ad", padRecord(ad, 4<<10)).wantStatus(200)
	r.call(h, "GET", "/v2/relay/enc-key?host="+h.Name, nil).wantAtMost(5 << 10)

	var slots []wire.PairSlot
	for i := range byte(wire.MaxPairSlots) {
		link := wire.LinkKey{Key: [32]byte{i}}
		q := link.Request(h.Name, h.Pub())
		slots = append(slots, wire.PairSlot{ID: link.SlotID(), Expires: t0.UnixMilli(), Request: q, Reply: link.Reply(q, wire.PairAccepted)})
	}
	r.call(h, "POST", "/v2/relay/pairing/offers", m{"slots": slots}).wantAtMost(32 << 10)

	// A slot in a pool is largest with one job's request and the refusal of another's.
	pool, latest := slots[0].ID, t0.Add(time.Hour)
	for i := range slots {
		slots[i].Pool, slots[i].Expires = pool, latest.UnixMilli()
		slots[i].Reply.Result, slots[i].Reply.Request.Deadline = wire.PairExpired, 1<<53-1
	}
	r.call(h, "POST", "/v2/relay/pairing/offers", m{"slots": slots}).wantStatus(200)
	for range slots {
		job := r.enrolJob(latest)
		q := wire.PairRequest{Host: h.Name, HostKey: job.Pub(), MAC: pool, Deadline: 1<<53 - 1}
		r.call(job, "POST", "/v2/relay/pairing/requests", m{"inviter": h.Pub(), "id": pool, "request": q}).wantStatus(200)
	}
	r.call(h, "POST", "/v2/relay/pairing/offers", m{"slots": slots}).wantAtMost(40 << 10)
}

func (p *reply) wantAtMost(size int) *reply {
	p.t.Helper()
	if len(p.body) > size {
		p.t.Errorf("%s: got %d bytes; want at most %d", p.what, len(p.body), size)
	}
	return p.wantStatus(200)
}

// Released versions stored records of several megabytes.
func TestOversizedStoredRecordsAreNotLoaded(t *testing.T) {
	r := startRig(t, patient)
	h, stranger := r.enrol("alpha"), r.enrol("beta")
	senders := []wire.PublicKey{h.Pub()}
	ad, _ := wire.MakeEncAd(h.Key, h.Name, h.Enc.Public(), t0, t0.Add(time.Hour))
	list, _ := wire.MakeSenderList(h.Key, senders, t0)
	newer, _ := wire.MakeSenderList(h.Key, senders, t0.Add(time.Second))
	const size = 4 << 20
	testkit.NoError(t, r.Store.Update(t.Context(), func(tx store.Tx) error {
		ad, list := padRecord(ad, size), padRecord(list, size)
		return cmp.Or(tx.PutEncAd(h.Pub(), store.EncAd{Record: ad, Sig: h.Key.Sign(ad), At: t0}),
			tx.PutSenderList(store.SenderList{Target: h.Pub(), Senders: senders, IAT: t0, Record: list, Sig: h.Key.Sign(list)}))
	}))
	cost := allocated(func() {
		r.call(h, "GET", "/v2/relay/info", nil).wantStatus(200)
		r.call(h, "GET", "/v2/relay/enc-key?host=alpha", nil).wantStatus(404)
		r.mustPush(h, mail(h, h))
		testkit.Equal(t, "targets of an unlisted sender", len(r.push(stranger, mail(stranger, h))[0].Targets), 0)
		r.publishRecord(h, "/v2/relay/senders", "list", list).wantStatus(409, "NOT_NEWER")
		r.publishRecord(h, "/v2/relay/senders", "list", newer).wantStatus(200)
		r.publishRecord(h, "/v2/relay/enc-key", "ad", ad).wantStatus(200)
		r.call(h, "GET", "/v2/relay/enc-key?host=alpha", nil).wantStatus(200)
	})
	if cost >= size {
		t.Errorf("allocated %d bytes; want less than one record", cost)
	}
}

func TestLookupPagesOversizedRotations(t *testing.T) {
	r := newRig(t)
	h, first := r.enrol("alpha"), r.enrol("beta").Pub()
	testkit.NoError(t, r.Store.Update(t.Context(), func(tx store.Tx) (err error) {
		for i, old := byte(1), first; i < 10 && err == nil; i, old = i+1, (wire.PublicKey{i}) {
			_, err = tx.Rotate(store.Rotation{Old: old, New: wire.PublicKey{i}, Name: "beta", Record: padRecord([]byte(`{"v":1}`), 32<<10), At: t0})
		}
		return err
	}))
	page := r.call(h, "POST", "/v2/relay/rotations/lookup", m{"keys": []any{first}}).wantAtMost(100 << 10).json()
	testkit.Equal(t, "records", len(page["rotations"].([]any)), 2)
	testkit.Equal(t, "more", page["more"], true)
}

func TestBatchOfEmptyTargetsIsCheap(t *testing.T) {
	r := startRig(t, patient)
	h := r.enrol("alpha")
	body := encode(m{"items": slices.Repeat([]m{{"kind": "envelope", "item_id": "x", "targets": make([]int, 64)}}, 200)})
	if cost := allocated(func() { r.call(h, "POST", "/v2/relay/items", body).wantStatus(200) }); cost > 2<<20 {
		t.Errorf("allocated %d bytes for a body of %d", cost, len(body))
	}
}
