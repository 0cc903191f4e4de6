package server_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// An eavesdropper can replay a signed request for five minutes. A replay must not repeat an
// effect or undo a later change.
func TestReplayedRequests(t *testing.T) {
	r := newRig(t)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	epoch := r.epoch()
	call := func(method, target string, body any) (again func() *reply) {
		b := encode(body)
		hop := r.request(alpha, method, target, b).Header
		if method == "POST" && target == "/v2/relay/ack" {
			hop = r.request(beta, method, target, b).Header
		}
		return func() *reply {
			q := r.request(nil, method, target, b)
			q.Header = hop.Clone()
			return r.do(q)
		}
	}
	push := call("POST", "/v2/relay/items", m{"items": []any{mail(alpha, beta), mail(alpha, beta)}})
	first := push().results()
	later := call("POST", "/v2/relay/items", m{"items": []any{mail(alpha, beta)}})
	testkit.Equal(t, "a push", later().results()[0].Status, "accepted")

	before := r.snapshot(alpha, beta)
	for i, res := range push().results() {
		testkit.Equal(t, "a replayed push", res.Status, "duplicate")
		testkit.Equal(t, "seq of the duplicate", res.Targets[0]["seq"], first[i].Targets[0]["seq"])
	}
	testkit.Equal(t, "the store", r.snapshot(alpha, beta), before)

	page := r.call(beta, "GET", "/v2/relay/items?after=0", nil).page()
	ack := call("POST", "/v2/relay/ack", m{"epoch": epoch, "through": page.Items[0].Seq})
	ack().wantStatus(200)
	r.call(beta, "POST", "/v2/relay/ack", m{"epoch": epoch, "through": page.Items[1].Seq}).wantStatus(200)
	before = r.snapshot(alpha, beta)
	ack().wantStatus(200) // older than the latest ack
	testkit.Equal(t, "replayed push of an acked item", push().results()[0].Status, "duplicate")
	testkit.Equal(t, "the store", r.snapshot(alpha, beta), before)

	list := func(keys ...wire.PublicKey) func() *reply {
		l, sig := wire.MakeSenderList(alpha.Key, keys, r.Clock.Now())
		return call("POST", "/v2/relay/senders", m{"list": json.RawMessage(l), "sig": sig})
	}
	wide := list(beta.Pub(), wire.PublicKey{1})
	wide().wantStatus(200)
	r.Clock.Advance(time.Second)
	list(beta.Pub())().wantStatus(200)
	before = r.snapshot(alpha, beta)
	wide().wantStatus(409, "NOT_NEWER")
	testkit.Equal(t, "the sender list", r.snapshot(alpha, beta), before)

	r.Clock.Advance(5*time.Minute + time.Second)
	push().wantStatus(401).wantBody(`{"error":"bad relay hop"}`)
}
