package delivery_test

import (
	"context"
	"encoding/json"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/store"
)

// words has a real channel send a part for each word. It gives up on a server that is
// silent: the channel's own patience would have to be so short that a busy machine
// were taken for one.
type words struct {
	delivery.Channel
	silent <-chan struct{}
}

func (words) Split(m delivery.Message) []string { return strings.Fields(m.Text) }

func (w words) Send(ctx context.Context, m delivery.Message, part int, text string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-w.silent:
			cancel()
		case <-ctx.Done():
		}
	}()
	return w.Channel.Send(ctx, m, part, text)
}

// server takes webhooks, misbehaves when it is to, and counts what it took.
type server struct {
	*httptest.Server
	mu            sync.Mutex
	to            map[string]string // how the next request with a text fares, see misbehave
	took          []string
	silent, stuck chan struct{} // told of a silence; closed at the end
}

func newServer(t testing.TB) *server {
	s := &server{to: map[string]string{}, silent: make(chan struct{}, 1), stuck: make(chan struct{})}
	s.Server = httptest.NewUnstartedServer(s)
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.Start()
	t.Cleanup(func() { close(s.stuck); s.Close() })
	return s
}

// cue is how the next request with a text fares; it is asked once.
func (s *server) cue(text string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	how := s.to[text]
	delete(s.to, text)
	return how
}

func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var m struct{ Text string }
	if err := json.NewDecoder(r.Body).Decode(&m); err != nil {
		panic(err)
	}
	how := s.cue(m.Text)
	switch how { // what does not take it
	case "400 rejected", "429 later", "404 gone":
		w.Header().Set("Retry-After", "60")
		w.WriteHeader(map[string]int{"400 rejected": 400, "429 later": 429, "404 gone": 404}[how])
		return
	case "lost, then reset":
		panic(http.ErrAbortHandler)
	}
	s.mu.Lock()
	s.took = append(s.took, m.Text)
	s.mu.Unlock()
	switch how {
	case "taken, then 500":
		w.WriteHeader(http.StatusInternalServerError)
	case "taken, then reset":
		panic(http.ErrAbortHandler)
	case "taken, then silence":
		s.silent <- struct{}{}
		select {
		case <-s.stuck:
		case <-r.Context().Done():
		}
	}
}

func (s *server) count() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return counted(s.took)
}

// newChannel is a webhook to the server. Where the cue is "refused" it finds a port that
// nobody listens on.
func (s *server) newChannel(t testing.TB) delivery.Channel {
	t.Helper()
	nowhere := &url.URL{Scheme: "http", Host: "127.0.0.1:1"} // a port that no test's server is given
	all, err := delivery.NewChannels([]byte(`{"ops":{"type":"webhook","url":"`+s.URL+`/`+marker+`"}}`), delivery.ChannelOptions{
		Proxy: func(r *http.Request) (*url.URL, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			for text, how := range s.to {
				if how == "refused" && r.Header.Get("Webhook-Id") != "" && strings.HasSuffix(r.Header.Get("Webhook-Id"), "-"+text[1:]) {
					delete(s.to, text)
					return nowhere, nil
				}
			}
			return nil, nil
		},
	})
	must(t, err)
	return words{all[0], s.silent}
}

// TestOutcomes: an alert of three parts, the second of which fails. Whether it does so
// at the first attempt or at one after a restart, and whether a failure stops the next
// part or not, the same is done: what was provably not sent is sent again, what may
// have arrived is not, and a part that arrived never is. Then a person has the rest
// sent again.
func TestOutcomes(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		how      string // the server, or the way there, with the second part
		state    string
		arrived  string // a day later
		best     string // the same where a failure does not stop the next part
		resolved string // once a person had it sent again
	}{
		{"refused", store.DeliveryDelivered, "p1×1 p2×1 p3×1", "p1×1 p2×1 p3×1", ""},
		{"400 rejected", store.DeliveryDelivered, "p1×1 p2×1 p3×1", "p1×1 p2×1 p3×1", ""},
		{"429 later", store.DeliveryDelivered, "p1×1 p2×1 p3×1", "p1×1 p2×1 p3×1", ""},
		{"taken, then 500", store.DeliveryReview, "p1×1 p2×1", "p1×1 p2×1 p3×1", "p1×1 p2×2 p3×1"},
		{"taken, then reset", store.DeliveryReview, "p1×1 p2×1", "p1×1 p2×1 p3×1", "p1×1 p2×2 p3×1"},
		{"taken, then silence", store.DeliveryReview, "p1×1 p2×1", "p1×1 p2×1 p3×1", "p1×1 p2×2 p3×1"},
		{"lost, then reset", store.DeliveryReview, "p1×1", "p1×1 p3×1", "p1×1 p2×1 p3×1"},
		{"404 gone", store.DeliveryFailed, "p1×1", "p1×1 p3×1", "p1×1 p2×1 p3×1"},
	} {
		for _, best := range []bool{false, true} {
			for _, restarted := range []bool{false, true} {
				name := tt.how + map[bool]string{false: ", stop at a failure", true: ", best effort"}[best] + map[bool]string{false: ", live", true: ", after a restart"}[restarted]
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					s := newServer(t)
					o := newOffice(t, delivery.Settings{Channels: []delivery.Channel{s.newChannel(t)}, BestEffort: best})
					o.alert("backup-failed", "backup", "p1 p2 p3")
					if restarted {
						s.to = map[string]string{"p1": "refused", "p2": "refused", "p3": "refused"}
						o.pass()
						sameStage(t, "state before the restart", o.one().State, store.DeliveryPending)
						sameStage(t, "arrived before the restart", s.count(), "")
						s.to = map[string]string{}
						o.clock.Add(time.Minute.Milliseconds())
						o.start()
					}
					s.to["p2"] = tt.how
					o.pass()
					o.sit(25*time.Hour, time.Hour)
					want := tt.arrived
					if best {
						want = tt.best
					}
					d := o.one()
					sameStage(t, "state", d.State, tt.state)
					sameStage(t, "arrived", s.count(), want)
					if text := d.Error + o.log.take(); strings.Contains(text, marker) {
						t.Errorf("error and log: got %s; want no secret in them", text)
					}
					if tt.resolved == "" {
						return
					}
					o.start()
					o.sit(25*time.Hour, time.Hour)
					sameStage(t, "arrived after another restart and a day", s.count(), want)
					must(t, o.resolve(d.ID, delivery.AsResend))
					o.sit(25*time.Hour, time.Hour)
					sameStage(t, "state after a resend", o.one().State, store.DeliveryDelivered)
					sameStage(t, "arrived after a resend", s.count(), tt.resolved)
				})
			}
		}
	}
}
