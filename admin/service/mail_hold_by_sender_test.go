package service_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// newFlood queues three items for target that are too large to hold in one batch.
func newFlood(t *testing.T, target string) (*rig, workflow.SenderMailPlan) {
	r := newRig(t, withoutSchedules)
	r.enrol("laptop", target)
	for i := range 3 {
		r.Update(func(tx store.Tx) error {
			_, err := putLarge(tx, target, fmt.Sprint("m", i), "laptop", r.Now(), relay.MaxActionBytes/3)
			return err
		})
	}
	return r, workflow.SenderMailPlan{HostAction: admin.HostAction{Action: byAnn, Key: key("laptop")}, Op: relay.MailHold, Block: true}
}

func TestSenderMailCanBeRepeatedAfterAFailure(t *testing.T) {
	r, plan := newFlood(t, "desk")
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	got, err := workflow.ChangeSenderMail(ctx, r, plan, func(int64) { interrupt() })
	if !errors.Is(err, context.Canceled) || got.Items != 2 || !got.Block.Changed {
		t.Fatalf("got %+v, %v; want a block, 2 items and the interruption", got, err)
	}
	got, err = workflow.ChangeSenderMail(t.Context(), r, plan, nil)
	if err != nil || got.Items != 1 || got.Block.Changed {
		t.Fatalf("got %+v, %v; want only the last item", got, err)
	}
}

func TestSenderMailFollowsAQueueBehindTheCursor(t *testing.T) {
	labels := []string{"desk", "desk2"}
	slices.SortFunc(labels, func(a, b string) int { return relay.ItemRef{Target: key(a)}.Compare(relay.ItemRef{Target: key(b)}) })
	r, plan := newFlood(t, labels[1])
	batches := 0
	got, err := workflow.ChangeSenderMail(t.Context(), r, plan, func(int64) {
		if batches++; batches == 1 {
			r.rotateKey(labels[1], labels[0])
		}
	})
	if err != nil || got.Items != 3 {
		t.Fatalf("got %+v, %v; want 3 items", got, err)
	}
}

func TestSenderMailBehindALongQueue(t *testing.T) {
	r := newRig(t, withoutSchedules)
	r.enrol("laptop", "desk", "server")
	r.Update(func(tx store.Tx) (err error) {
		for i := 0; i < 10_000 && err == nil; i++ {
			_, err = put(tx, "desk", fmt.Sprint("m", i), "server", r.Now())
		}
		return err
	})
	r.put("desk", "last", "laptop")
	plan := workflow.SenderMailPlan{HostAction: admin.HostAction{Action: byAnn, Key: key("laptop")}, Op: relay.MailDiscard}
	var counts []int64
	got, err := workflow.ChangeSenderMail(t.Context(), r, plan, func(n int64) { counts = append(counts, n) })
	if err != nil || got.Items != 1 || counts[0] != 0 {
		t.Fatalf("got %+v, %v after %v; want an empty batch, then 1 item", got, err, counts)
	}
}
