package health

//test:package race

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// fakeStore is what the replicas of a test share.
type fakeStore struct {
	t *testing.T

	mu       sync.Mutex // guards the rest and the replicas; the test holds it except during wait
	storeErr error
	readOnly bool          // writes fail, and no replica leads
	hang     chan struct{} // while it is not nil, the store hangs until it is closed
	full     bool
	ledger   []byte
	reports  map[*fakeRelay][]Condition
	channels func(store.Alert) []string

	changes        []Change
	stored, direct []store.Alert
}

// fakeRelay runs a Monitor on the clock of a synctest bubble.
type fakeRelay struct {
	*Monitor
	*fakeStore
	id   string
	log  bytes.Buffer
	stop context.CancelFunc

	found    []Condition
	follower bool
	pings    int
}

// withRelay runs a test with a leader that has one alert channel.
func withRelay(t *testing.T, test func(r *fakeRelay)) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeStore{t: t, ledger: []byte("{}"), reports: map[*fakeRelay][]Condition{}, channels: func(store.Alert) []string { return []string{"ops"} }}
		s.mu.Lock()
		defer s.mu.Unlock()
		test(s.startRelay(false))
	})
}

func (s *fakeStore) startRelay(follower bool) *fakeRelay {
	return s.startWith(follower, new(jsonMemory))
}

func (r *fakeRelay) restart() *fakeRelay {
	r.stop()
	return r.startWith(r.follower, r.Memory)
}

// jsonMemory is a Memory that outlasts a fakeRelay.
type jsonMemory struct{ saved atomic.Pointer[[]byte] }

func (m *jsonMemory) Load(v any) error {
	if saved := m.saved.Load(); saved != nil {
		return json.Unmarshal(*saved, v)
	}
	return nil
}

func (m *jsonMemory) Save(v any) error {
	saved, err := json.Marshal(v)
	m.saved.Store(&saved)
	return err
}

func (s *fakeStore) startWith(follower bool, memory Memory) *fakeRelay {
	r := &fakeRelay{fakeStore: s, id: rand.Text(), follower: follower}
	r.Monitor = &Monitor{Registry: NewRegistry(slog.New(slog.NewTextHandler(&r.log, nil)), time.Now), Relay: r, Memory: memory}
	r.Ping = func(context.Context) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		r.pings++
		return nil
	}
	ctx, cancel := context.WithCancel(s.t.Context())
	r.stop = func() { cancel(); delete(s.reports, r) }
	go r.Run(ctx)
	s.wait(2 * time.Second)
	return r
}

// wait lets time pass. The extra millisecond keeps the test from acting at the same instant
// as the Monitor.
func (s *fakeStore) wait(d time.Duration) {
	s.mu.Unlock()
	defer s.mu.Lock()
	synctest.Wait()
	synctest.Sleep(d + time.Millisecond)
}

// useStore is called with mu held.
func (s *fakeStore) useStore(write bool) error {
	if hang := s.hang; hang != nil {
		s.mu.Unlock()
		defer s.mu.Lock()
		<-hang
		return nil
	}
	if s.readOnly && write {
		return store.ErrUnavailable
	}
	return s.storeErr
}

func (s *fakeStore) readLedger() (l Ledger) {
	testkit.NoError(s.t, json.Unmarshal(s.ledger, &l))
	return l
}

func (r *fakeRelay) lock() (unlock func()) {
	r.fakeStore.mu.Lock()
	return r.fakeStore.mu.Unlock
}

func (r *fakeRelay) ProbeStore(context.Context) (bool, error) {
	defer r.lock()()
	return r.full, r.useStore(true)
}

func (r *fakeRelay) Survey(context.Context) (Survey, error) {
	defer r.lock()()
	if err := r.useStore(false); err != nil {
		return Survey{}, err
	}
	s := Survey{Found: r.found, Self: r.id, Ledger: r.readLedger(), Leader: !r.follower && !r.readOnly}
	if r.readOnly {
		s.Found = slices.Concat(s.Found, []Condition{NoLeader.If(true), DatabaseUnavailable.If(true)})
	}
	for peer, active := range r.reports {
		s.Replicas = append(s.Replicas, peer.id)
		if peer != r {
			s.Peers = append(s.Peers, slices.DeleteFunc(slices.Clone(active), func(c Condition) bool { return c.Shared })...)
		}
	}
	slices.Sort(s.Replicas)
	return s, nil
}

func (r *fakeRelay) Save(_ context.Context, active []Condition, changes []Change, update *Update) error {
	defer r.lock()()
	if r.hang != nil {
		return errors.New("timed out")
	}
	if err := r.useStore(true); err != nil {
		return err
	}
	r.changes, r.reports[r] = append(r.changes, changes...), active
	if update != nil {
		r.commit(update)
	}
	return nil
}

func (s *fakeStore) commit(update *Update) {
	next, alerts, _ := update.apply(s.readLedger())
	s.ledger, s.stored = testkit.Must(json.Marshal(next)), append(s.stored, alerts...)
}

func (r *fakeRelay) SendDirect(_ context.Context, a store.Alert) bool {
	defer r.lock()()
	r.direct = append(r.direct, a)
	return true
}

func (r *fakeRelay) Channels(a store.Alert) []string {
	defer r.lock()()
	return r.channels(a)
}

func (r *fakeRelay) IsStandby() bool {
	defer r.lock()()
	return r.follower
}

// find makes the relay's checks find these kinds, and lets time pass.
func (r *fakeRelay) find(d time.Duration, list ...*Kind) {
	r.found = nil
	for _, k := range list {
		r.found = append(r.found, k.If(true))
	}
	r.Wake()
	r.wait(d)
}

// failUntilAlerted reports failures until an alert is stored, and returns its kind and subject.
func (r *fakeRelay) failUntilAlerted(kind *Kind) string {
	r.t.Helper()
	for range 60 {
		r.Report(kind, "", errUnknown)
		r.wait(time.Second)
		if len(r.stored) > 0 {
			return r.stored[0].Kind + " " + r.stored[0].Subject
		}
	}
	r.t.Fatalf("%s did not alert within a minute", kind.ID)
	return ""
}

func (r *fakeRelay) wantActive(when string, want ...*Kind) {
	r.t.Helper()
	var got, wanted []string
	for _, c := range r.Active() {
		got = append(got, c.ID)
	}
	for _, k := range want {
		wanted = append(wanted, k.ID)
	}
	if !slices.Equal(got, wanted) {
		r.t.Fatalf("%s: got the conditions %q; want %q", when, got, wanted)
	}
}

// wantMessages takes the alerts, stored or direct, and compares their kinds and subjects.
func (s *fakeStore) wantMessages(when string, want ...string) {
	s.t.Helper()
	list := slices.Concat(s.stored, s.direct)
	slices.SortStableFunc(list, func(a, b store.Alert) int { return a.At.Compare(b.At) })
	var got []string
	for _, a := range list {
		got = append(got, strings.TrimSpace(a.Kind+" "+a.Subject))
	}
	s.stored, s.direct = nil, nil
	testkit.EqualSlices(s.t, when, got, want)
}

// wantHeartbeat checks whether the relay pings during the next minute.
func (r *fakeRelay) wantHeartbeat(when string, want bool) {
	r.t.Helper()
	r.pings = 0
	r.wait(time.Minute)
	testkit.Equal(r.t, "the heartbeat "+when, r.pings > 0, want)
	testkit.Equal(r.t, "the reported pause "+when, r.HeartbeatPaused(), !want)
}
