package service_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
)

func queueNames(p admin.Page[admin.Queue]) (names []string) {
	for _, q := range p.Items {
		names = append(names, q.Target.Name)
	}
	return names
}

func TestQueueFilters(t *testing.T) {
	t.Parallel()
	r := newPopulatedRig(t)
	for _, tt := range []struct {
		name string
		f    admin.QueueFilter
		want []string
	}{
		{"all, the deepest first", admin.QueueFilter{}, []string{"beta", "gamma"}},
		{"the longest waiting first", admin.QueueFilter{Sort: store.ByOldest}, []string{"beta", "gamma"}},
		{"by bytes, none of a MiB", admin.QueueFilter{Sort: store.ByBytes}, nil},
		{"by name", admin.QueueFilter{Text: "GAM"}, []string{"gamma"}},
		{"by account", admin.QueueFilter{Text: "zeta"}, []string{"gamma"}},
		{"by fingerprint", admin.QueueFilter{Text: strings.ToUpper(key("beta").Fingerprint()[:9])}, []string{"beta"}},
		{"by a text that matches nothing", admin.QueueFilter{Text: "omega"}, nil},
		{"of a sender", admin.QueueFilter{Sender: key("beta")}, []string{"gamma"}},
		{"of a sender and by name", admin.QueueFilter{Sender: key("Alpha"), Text: "bet"}, []string{"beta"}},
		{"one", admin.QueueFilter{Target: key("gamma")}, []string{"gamma"}},
		{"one that is empty", admin.QueueFilter{Target: key("delta")}, []string{"delta"}},
		{"an unknown target", admin.QueueFilter{Target: key("nobody")}, nil},
		{"one of a sender", admin.QueueFilter{Target: key("gamma"), Sender: key("beta")}, []string{"gamma"}},
		{"one without the sender", admin.QueueFilter{Target: key("beta"), Sender: key("beta")}, nil},
		{"one of another name", admin.QueueFilter{Target: key("beta"), Text: "gamma"}, nil},
	} {
		tt.f.Paging = firstPage
		if p, err := r.Queues(t.Context(), tt.f); err != nil || !slices.Equal(queueNames(p), tt.want) || p.Items == nil {
			t.Errorf("%s: got %q, %v; want %q", tt.name, queueNames(p), err, tt.want)
		}
	}
	p, err := r.Queues(t.Context(), admin.QueueFilter{Paging: firstPage, Target: key("beta")})
	if err != nil || len(p.Items) != 1 {
		t.Fatalf("got %+v, %v; want one queue", p, err)
	}
	if q := p.Items[0]; !q.Live || q.Account != "acme" || q.Items != 4 || q.Bytes != 8 || q.Head != r.refs["b3"].Seq || q.Acked != 0 || q.Oldest.IsZero() || q.Target.Fingerprint != key("beta").Fingerprint() {
		t.Errorf("got %+v; want all that is known of it", q)
	}
	shares, err := r.Shares(t.Context(), admin.ShareFilter{Paging: firstPage, Target: key("gamma")})
	if err != nil || len(shares.Items) != 3 {
		t.Fatalf("got %+v, %v; want three senders", shares, err)
	}
	for _, s := range shares.Items {
		if s.Items != 1 || s.Bytes != 2 || (s.Sender.Name == "") != (s.Sender.Key == key("a stranger")) {
			t.Errorf("got %+v; want one item, and a name where one is known", s)
		}
	}
	r.Update(func(tx store.Tx) error {
		_, err := putLarge(tx, "gamma", "large", "beta", r.Now(), 1<<20)
		return err
	})
	if p, err := r.Queues(t.Context(), admin.QueueFilter{Paging: firstPage, Sort: store.ByBytes}); err != nil || !slices.Equal(queueNames(p), []string{"gamma"}) {
		t.Errorf("by bytes: got %q, %v; want the one that holds a MiB", queueNames(p), err)
	}
}
