package service_test

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func TestItemFilters(t *testing.T) {
	t.Parallel()
	r := newPopulatedRig(t)
	held := admin.ItemAction{Action: admin.Action{Actor: "test", Reason: "test"}, Items: []relay.ItemRef{r.refs["b1"]}}
	if res, err := r.Hold(t.Context(), held); err != nil || res.Done != 1 {
		t.Fatalf("hold: got %+v, %v", res, err)
	}
	start := time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		name string
		f    admin.ItemFilter
		want []string
	}{
		{"of a target", admin.ItemFilter{Target: key("beta")}, []string{"b0", "b2", "b3"}},
		{"of a sender", admin.ItemFilter{Sender: key("beta")}, []string{"g1"}},
		{"of both", admin.ItemFilter{Sender: key("Alpha"), Target: key("gamma")}, []string{"g0"}},
		{"of neither", admin.ItemFilter{Sender: key("delta")}, nil},
		{"by id", admin.ItemFilter{ID: "g2"}, []string{"g2"}},
		{"by part of an id", admin.ItemFilter{ID: "g"}, nil},
		{"by id and sender", admin.ItemFilter{ID: "b3", Sender: key("Alpha")}, []string{"b3"}},
		{"by the id of a held one and sender", admin.ItemFilter{ID: "b1", Sender: key("Alpha")}, nil},
		{"by id of another sender", admin.ItemFilter{ID: "b3", Sender: key("beta")}, nil},
		{"older", admin.ItemFilter{OlderThan: start.Add(2 * time.Second)}, []string{"b0"}},
		{"by kind", admin.ItemFilter{Kind: store.KindReceipt}, nil},
		{"by kind and target", admin.ItemFilter{Kind: store.KindEnvelope, Target: key("gamma")}, []string{"g0", "g1", "g2"}},
	} {
		tt.f.Paging = firstPage
		p, err := r.Items(t.Context(), tt.f)
		var got []string
		for _, it := range p.Items {
			got = append(got, it.ID)
		}
		if err != nil || !slices.Equal(got, tt.want) || p.Items == nil {
			t.Errorf("%s: got %q, %v; want %q", tt.name, got, err, tt.want)
		}
	}

	it, err := r.Item(t.Context(), relay.ItemRef{Target: key("beta"), Seq: r.refs["b0"].Seq})
	if err != nil || it.ID != "b0" || it.TargetHost.Name != "beta" || it.Sender.Name != "Alpha" || len(it.Hash) != 64 || it.Held != nil || it.ExpiresAt.IsZero() {
		t.Errorf("got %+v, %v; want the item", it, err)
	}
	if b, err := json.Marshal(it); err != nil || strings.Contains(string(b), `"wire"`) {
		t.Errorf("got %s, %v; want no body", b, err)
	}
	it, err = r.Item(t.Context(), r.refs["b1"])
	if err != nil || it.Held == nil || it.Held.Actor != "test" || it.Held.Reason != "test" || it.Held.At.IsZero() {
		t.Errorf("got %+v, %v; want it held", it, err)
	}
	for _, ref := range []relay.ItemRef{{Target: key("beta"), Seq: r.refs["b0"].Seq, ID: "b1"}, {Target: key("beta"), Seq: r.refs["b1"].Seq, ID: "b0"}, {Target: key("beta"), Seq: 99}, {Target: key("x"), Seq: 1}} {
		if it, err := r.Item(t.Context(), ref); !errors.Is(err, errkind.ErrNotFound) {
			t.Errorf("%+v: got %+v, %v; want it not found", ref, it, err)
		}
	}
}
