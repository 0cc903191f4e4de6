package embedded_test

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

var operator = relay.Action{Actor: "operator", Reason: "test"}

// fileRig is a relay that projects its evidence into a SQLite file.
type fileRig struct {
	*rig
	path      string
	options   embedded.Options
	projector *embedded.Projector
	sender    *wiretest.Host
}

func newFileRig(t *testing.T) *fileRig {
	r := &fileRig{rig: newRig(t, withEvidence, func(o *relay.Options) { o.Authority = nameIsAccount{} }), path: filepath.Join(t.TempDir(), "evidence.db")}
	r.options = embedded.Options{Store: r.Store, Inside: true, Open: func(ctx context.Context) (evidence.Sink, error) { return sink.OpenSQLite(ctx, r.path) }}
	r.restart()
	t.Cleanup(func() { testkit.NoError(r.TB, r.projector.Close()) })
	r.sender = r.Enrol("sender")
	return r
}

func (r *fileRig) restart() {
	testkit.NoError(r.TB, r.projector.Close())
	r.projector = embedded.NewProjector(r.options)
}

func (r *fileRig) pass() { r.Helper(); testkit.Must(r.projector.Pass(r.Context())) }

func (r *fileRig) send(to *wiretest.Host, n int) {
	for range n {
		r.push(r.sender, mail(r.sender, to, "hello"))
	}
}

// wantHistory checks how many of a host's events are visible, and that no event is left over.
func (r *fileRig) wantHistory(h *wiretest.Host, want int) {
	r.Helper()
	s, err := sink.ReadSQLite(r.Context(), r.path)
	testkit.NoError(r.TB, err)
	defer s.Close()
	if list, err := s.Query(r.Context(), sink.Filter{Session: h.Pub().String()}, 10_000); err != nil || len(list) != want {
		r.Errorf("%s: got %d events, %v; want %d", h.Name, len(list), err, want)
	}
	c, err := embedded.New(r.Store).Counts(r.Context())
	if err != nil || c.ByState[evidence.Poison]+c.ByState[evidence.Pending]+c.ByState[evidence.Failed] > 0 {
		r.Errorf("got %v, %v; want only delivered events", c.ByState, err)
	}
}

// duringWrite runs a function once, between the first fence check and the second.
type duringWrite struct {
	*sink.SQLite
	do *func()
}

func (s duringWrite) Write(ctx context.Context, events []evidence.Event) (map[int]error, error) {
	failed, err := s.SQLite.Write(ctx, events)
	if do := *s.do; do != nil {
		*s.do = nil
		do()
	}
	return failed, err
}

// interpose returns the function that the sink runs after its next write.
func (r *fileRig) interpose() *func() {
	do := new(func())
	r.options.Open = func(ctx context.Context) (evidence.Sink, error) {
		s, err := sink.OpenSQLite(ctx, r.path)
		return duringWrite{s, do}, err
	}
	r.restart()
	return do
}

func TestOnlyPurgeRemovesHistory(t *testing.T) {
	t.Parallel()
	revoke := func(r *fileRig, h *wiretest.Host) { testkit.Must(r.Relay.RevokeHost(r.Context(), h.Pub(), operator)) }
	rotate := func(r *fileRig, h *wiretest.Host) *wiretest.Host {
		next := wiretest.NewHost(h.Name)
		testkit.Must(r.Relay.Rotate(r.Context(), wire.MakeRotation(h.Key, next.Key, h.Name, next.Enc.Public(), time.Now())))
		return next
	}
	for name, change := range map[string]func(*fileRig, *wiretest.Host){
		"revoke":             revoke,
		"rotate":             func(r *fileRig, h *wiretest.Host) { rotate(r, h) },
		"rotate then revoke": func(r *fileRig, h *wiretest.Host) { revoke(r, rotate(r, h)) },
		"block the account":  func(r *fileRig, h *wiretest.Host) { testkit.Must(r.Relay.BlockAccount(r.Context(), h.Name, operator)) },
	} {
		for _, when := range []string{"idle", "pending", "in flight"} {
			t.Run(fmt.Sprint(name, "/", when), func(t *testing.T) {
				t.Parallel()
				r := newFileRig(t)
				during := r.interpose()
				host := r.Enrol("host")
				r.send(host, 5)
				r.pass()
				r.send(host, 1)
				switch when {
				case "idle":
					r.pass()
					fallthrough
				case "pending":
					change(r, host)
				default:
					*during = func() { change(r, host) }
				}
				r.pass()
				r.pass()
				r.wantHistory(host, 6)

				testkit.Must(r.Relay.StartPurge(t.Context(), "host", operator))
				testkit.Must(r.Relay.ContinuePurge(t.Context(), "host"))
				r.pass()
				r.wantHistory(host, 0)
			})
		}
	}
}

// A restore that merges a rejection removes the enrolment and leaves only the policy.
func TestRejectedHostKeepsHistory(t *testing.T) {
	t.Parallel()
	r := newFileRig(t)
	host := r.Enrol("host")
	r.send(host, 2)
	testkit.NoError(r.TB, r.Store.Update(t.Context(), func(tx store.Tx) error {
		testkit.NoError(r.TB, tx.RemoveEnrolment(host.Pub()))
		return tx.SetPolicy(store.Policy{Kind: state.PolicyAdmission, Subject: host.Pub().String(), Value: []byte(`{"state":"rejected"}`), ChangedAt: time.Now()})
	}))
	r.pass()
	r.wantHistory(host, 2)
}
