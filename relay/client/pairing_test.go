package client_test

import (
	"errors"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestJobPairing(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	asCaller := func(h *wiretest.Host) client.Caller { return client.Caller{Host: h.Name, Key: h.Key} }
	worker, job, deadline := asCaller(r.enrol("worker")), asCaller(wiretest.NewJob()), time.Now().Add(time.Hour)
	proof := testkit.Must(wire.Marshal(wire.InviteProof{Deadline: deadline.UnixMilli()}))
	testkit.NoError(t, r.client.Enrol(ctx, job, "", testkit.Must(r.client.Challenge(ctx, job)), proof))

	testkit.Equal(t, "an open relay's invite", testkit.Must(r.client.CheckJobInvite(ctx, worker, "")), wire.JobInvite{})
	_, err := r.client.CheckJobInvite(ctx, worker, "x")
	if refusal, ok := errors.AsType[*client.StatusError](err); !ok || refusal.Code != "BAD_PAIRING" {
		t.Errorf("a malformed ID: got %v; want BAD_PAIRING", err)
	}

	link := wire.LinkKey{Key: [32]byte{1}, Host: worker.Host, HostKey: worker.Key.Public()}
	slots := []wire.PairSlot{{ID: wire.LinkKey{}.SlotID(), Pool: link.SlotID(), Expires: deadline.UnixMilli()}}
	testkit.Must(r.client.OfferPairings(ctx, worker, slots))
	testkit.Equal(t, "the first reply", testkit.Must(r.client.RequestJobPairing(ctx, job, link, deadline)), wire.PairReply{})
	for tag, want := range map[string]bool{"": false, "none": true} {
		page := testkit.Must(r.client.Pull(ctx, worker, client.PageQuery{WatchInfo: true, JobsTag: tag}))
		testkit.Equal(t, "a page has a tag after "+tag, page.JobsTag != "", want)
	}
	request := testkit.Must(r.client.OfferPairings(ctx, worker, slots))[0].Request
	testkit.Equal(t, "the request is genuine", link.VerifyRequest(request), true)
	slots[0].Reply = link.Reply(request, wire.PairAccepted)
	testkit.Must(r.client.OfferPairings(ctx, worker, slots))
	testkit.Equal(t, "the reply", testkit.Must(r.client.RequestJobPairing(ctx, job, link, deadline)), slots[0].Reply)
	testkit.NoError(t, r.client.Leave(ctx, job))
	testkit.Equal(t, "left", testkit.Must(r.client.OfferPairings(ctx, worker, slots))[0].Left, true)
}
