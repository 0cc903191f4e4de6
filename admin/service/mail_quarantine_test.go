package service_test

import (
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

func TestQuarantineFilters(t *testing.T) {
	t.Parallel()
	r := newPopulatedRig(t)
	hold := func(id string) {
		t.Helper()
		a := admin.ItemAction{Action: admin.Action{Actor: "test", Reason: "why " + id}, Items: []relay.ItemRef{r.refs[id]}}
		if res, err := r.Hold(t.Context(), a); err != nil || res.Done != 1 {
			t.Fatalf("hold: got %+v, %v", res, err)
		}
		r.Clock.Advance(time.Second)
	}
	hold("b0")
	hold("g1")
	r.refusedPush("Alpha", "none")
	r.Clock.Advance(time.Second)
	r.refusedPush("beta", "none")
	for _, tt := range []struct {
		name string
		f    admin.QuarantineFilter
		want string
	}{
		{"all", admin.QuarantineFilter{}, "g1 b0 by beta by Alpha"},
		{"held", admin.QuarantineFilter{Kind: admin.QuarantineHeld}, "g1 b0"},
		{"refused", admin.QuarantineFilter{Kind: admin.QuarantineRefused}, "by beta by Alpha"},
		{"of a target", admin.QuarantineFilter{Target: key("beta")}, "b0"},
		{"of a sender", admin.QuarantineFilter{Sender: key("beta")}, "g1 by beta"},
		{"refused, of a target", admin.QuarantineFilter{Kind: admin.QuarantineRefused, Target: key("beta")}, ""},
	} {
		for _, limit := range []int{1, 2, 100} {
			var got []string
			for tt.f.After = ""; ; {
				tt.f.Limit = limit
				p, err := r.Quarantine(t.Context(), tt.f)
				if err != nil {
					t.Fatalf("%s: %v", tt.name, err)
				}
				for _, q := range p.Items {
					switch {
					case q.Item != nil && q.Refusal == nil && q.Item.Held != nil:
						got = append(got, q.Item.ID)
					case q.Refusal != nil && q.Item == nil:
						got = append(got, "by "+q.Refusal.Name)
					}
				}
				tt.f.After = p.Next
				if p.Next == "" {
					break
				}
			}
			if strings.Join(got, " ") != tt.want {
				t.Errorf("%s, pages of %d: got %q; want %q", tt.name, limit, got, tt.want)
			}
		}
	}
}
