package alert_test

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

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// wordChannel wraps a real channel and sends one part per word. It cancels a send when the server
// reports that it will not respond, because a short timeout would be flaky on a busy
// machine.
type wordChannel struct {
	alert.Channel
	silent <-chan struct{}
}

func (wordChannel) Split(m alert.Message) []string { return strings.Fields(m.Text) }

func (w wordChannel) Send(ctx context.Context, m alert.Message, part int, text string) error {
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

// server is a webhook receiver that fails as scripted and counts the parts it accepts.
type server struct {
	*httptest.Server
	mu            sync.Mutex
	to            map[string]string // by text, how to handle its next request; see ServeHTTP
	took          []string
	silent, stuck chan struct{} // silent signals a withheld response; stuck is closed when the test ends
}

func newServer(t testing.TB) *server {
	s := &server{to: map[string]string{}, silent: make(chan struct{}, 1), stuck: make(chan struct{})}
	s.Server = httptest.NewUnstartedServer(s)
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.Start()
	t.Cleanup(func() { close(s.stuck); s.Close() })
	return s
}

// takeScript returns and clears the scripted behaviour for a text.
func (s *server) takeScript(text string) string {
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
	how := s.takeScript(m.Text)
	switch how { // these cases do not accept the part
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

// newChannel returns a webhook channel for the server. A part scripted as "refused" goes to
// a closed port.
func (s *server) newChannel(t testing.TB) alert.Channel {
	t.Helper()
	nowhere := &url.URL{Scheme: "http", Host: "127.0.0.1:1"} // no test server gets this port
	all, err := alert.NewChannels([]byte(`{"ops":{"type":"webhook","url":"`+s.URL+`/`+marker+`"}}`), alert.ChannelOptions{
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
	testkit.NoError(t, err)
	return wordChannel{all[0], s.silent}
}

// The second of three parts fails. A part that provably was not sent is retried, and one
// that arrived or may have arrived is not, until the operator resends it. This holds with
// and without a restart and BestEffort.
//
//test:slow
func TestOutcomes(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		how      string // what happens to the second part
		state    string
		arrived  string // the parts that have arrived a day later
		best     string // the same with BestEffort
		resolved string // the same after a resend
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
					o := newRig(t, alert.Settings{Channels: []alert.Channel{s.newChannel(t)}, BestEffort: best})
					o.alert("backup-failed", "backup", "p1 p2 p3")
					if restarted {
						s.to = map[string]string{"p1": "refused", "p2": "refused", "p3": "refused"}
						o.pass()
						testkit.Equal(t, "state before the restart", o.onlyDelivery().State, store.DeliveryPending)
						testkit.Equal(t, "arrived before the restart", s.count(), "")
						s.to = map[string]string{}
						o.clock.Advance(time.Minute)
						o.start()
					}
					s.to["p2"] = tt.how
					o.pass()
					o.runFor(25*time.Hour, time.Hour)
					want := tt.arrived
					if best {
						want = tt.best
					}
					d := o.onlyDelivery()
					testkit.Equal(t, "state", d.State, tt.state)
					testkit.Equal(t, "arrived", s.count(), want)
					if text := d.Error + o.log.take(); strings.Contains(text, marker) {
						t.Errorf("error and log: got %s; want no secret in them", text)
					}
					if tt.resolved == "" {
						return
					}
					o.start()
					o.runFor(25*time.Hour, time.Hour)
					testkit.Equal(t, "arrived after another restart and a day", s.count(), want)
					testkit.NoError(t, o.resolve(d.ID, alert.AsResend))
					o.runFor(25*time.Hour, time.Hour)
					testkit.Equal(t, "state after a resend", o.onlyDelivery().State, store.DeliveryDelivered)
					testkit.Equal(t, "arrived after a resend", s.count(), tt.resolved)
				})
			}
		}
	}
}
