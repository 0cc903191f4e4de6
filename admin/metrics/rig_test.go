package metrics_test

//test:package race

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/metrics"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// rig serves an [admintest.Rig] and its metrics over HTTP. The test controls its clock and its
// free disk space.
type rig struct {
	*admintest.Rig
	free    atomic.Int64 // free bytes on the disk
	quiet   atomic.Bool  // commits are not counted
	metrics *metrics.Metrics
	url     string
	client  *http.Client
}

// device is the size of the disk. With half of it free, space is not low.
const device = 1 << 30

// issuer is an accounts issuer that always has the same keys.
type issuer struct {
	authority.HostKey
	state relay.IssuerState
}

func (issuer) VerifyDenials(context.Context, string) (l relay.DenyList, err error) {
	return l, errors.New("no list is good")
}
func (issuer) Refresh(context.Context) (string, error)      { return "2 keys", nil }
func (issuer) FetchDenials(context.Context) (string, error) { return "", nil }
func (issuer) Taken(string)                                 {}
func (i issuer) State() relay.IssuerState                   { return i.state }

func newRig(t testing.TB, change ...func(*server.Options)) *rig {
	t.Helper()
	if t, is := t.(*testing.T); is {
		t.Parallel()
	}
	r := &rig{client: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 100, DisableCompression: true}}}
	r.free.Store(device / 2)
	clock, key := admintest.NewClock(), admintest.NewKey()
	r.metrics = metrics.New(metrics.Options{Version: "test", Retention: 14 * 24 * time.Hour, Hosted: true, Now: clock.Now})
	r.metrics.SetStatusTimeout(testkit.Timeout) // a busy machine must not look like a store that hangs
	st := admintest.OpenSQLite(t, sqlite.Options{
		Key: key.Public(), Now: clock.Now, SeqNow: func() int64 { return 0 },
		Free: func(string) (int64, int64, error) { return r.free.Load(), device, nil },
		Committed: func(c sqlite.Commit) {
			if !r.quiet.Load() {
				r.metrics.ObserveCommit(c.Calls, c.Took, c.Sync, c.Err)
			}
		},
	})
	accounts := issuer{state: relay.IssuerState{Issuer: "https://accounts.example", Keys: []string{"a", "b"}, FetchedAt: clock.Now(), Usable: true}}
	r.Rig = admintest.New(t, admintest.Options{
		Clock: clock, Key: key, Store: st,
		Relay: func(o *relay.Options) { o.Limits.PushesPerMinute, o.Limits.EnrolPerMinute = 1e9, 1e9 },
		Admin: []func(*service.Options){admintest.WithSchedules, admintest.StartBucket(t).Use, func(o *service.Options) {
			servicetest.ProcessOf(o).Has.Issuer, servicetest.ProcessOf(o).OnJobEnded = accounts, r.metrics.ObserveRun
			o.Offsite.CopyMail = true
		}},
	})
	r.metrics.Attach(r.Local, r.Relay.Counts)
	o := server.Options{Relay: r.Relay.Relay, Metrics: r.metrics, Answered: r.metrics.ObserveRequest}
	for _, f := range change {
		f(&o)
	}
	l := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	r.url = "http://" + l.Addr().String()
	ctx, stop := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- server.New(o).Serve(ctx, l) }()
	t.Cleanup(func() {
		r.client.CloseIdleConnections()
		stop()
		testkit.Succeeds(t, "serve", <-served)
	})
	return r
}

// do sends a request, signed by from unless that is nil, and returns the response.
func (r *rig) do(from *wiretest.Host, method, target, body string) (status int, header http.Header, response string) {
	r.T.Helper()
	q := testkit.Must(http.NewRequest(method, r.url+target, strings.NewReader(body)))
	if from != nil {
		for k, v := range from.Hop(method, target, []byte(body), r.Now()) {
			q.Header.Set(k, v)
		}
	}
	return r.send(q)
}

func (r *rig) send(q *http.Request) (status int, header http.Header, response string) {
	r.T.Helper()
	res, err := r.client.Do(q)
	if err != nil {
		r.T.Fatal(err)
	}
	defer res.Body.Close()
	return res.StatusCode, res.Header, string(testkit.Must(io.ReadAll(res.Body)))
}

// scrape returns an uncached scrape, and fails the test unless the status is 200.
func (r *rig) scrape() scraped {
	r.T.Helper()
	r.Clock.Advance(time.Second)
	status, _, text := r.do(nil, "GET", "/metrics", "")
	if status != 200 {
		r.T.Fatalf("scrape: got %d %s; want 200", status, text)
	}
	return scraped{r.T, text}
}

func (r *rig) enrol(name string) *wiretest.Host {
	r.T.Helper()
	h := wiretest.NewHost(name)
	testkit.Succeeds(r.T, "enrol "+name, r.Enrol(h, name))
	return h
}

// mail returns the body of a push with one new envelope.
func mail(from, to *wiretest.Host) string {
	id, w := from.Envelope(to, "hello", "the build is green")
	return encode(map[string]any{"items": []any{map[string]any{"kind": "envelope", "item_id": id,
		"targets": []any{map[string]any{"host_pubkey": to.Pub(), "wire_b64": base64.StdEncoding.EncodeToString(w)}}}}})
}

// push sends a push and returns the response's status and body.
func (r *rig) push(from *wiretest.Host, body string) (int, string) {
	r.T.Helper()
	status, _, text := r.do(from, "POST", "/v2/relay/items", body)
	return status, text
}

// populate triggers every kind of event that has a metric.
func (r *rig) populate() {
	r.T.Helper()
	r.Update(func(tx store.Tx) error { // a forecast requires a day of history
		return tx.AddRollup(store.Rollup{Step: time.Hour, At: r.Now().Add(-24 * time.Hour), Minutes: 1})
	})
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	for range 3 {
		r.push(alpha, mail(alpha, beta))
	}
	known := mail(alpha, beta)
	r.push(alpha, known)
	r.push(alpha, known)
	r.push(alpha, strings.Replace(known, `"envelope"`, `"letter"`, 1))
	r.do(beta, "GET", "/v2/relay/items?after=0&wait=1", "")
	r.do(beta, "GET", "/v2/relay/items?after=9&wait=1", "") // a long poll that times out
	r.do(beta, "GET", "/v2/relay/items?after=x", "")
	for _, job := range []string{admin.JobHeartbeat, admin.JobSweep, admin.JobBackup, admin.JobDrill, admin.JobDeny, admin.JobJWKS} {
		r.MustRunJob(job, nil)
	}
	r.Update(func(tx store.Tx) error {
		return tx.AddEvidence(store.Evidence{Org: [16]byte{1}, Aggregate: "alpha", Type: "relay.acked", Class: "metadata",
			Resource: "session", ResourceID: "alpha", ResourceVersion: 1, At: r.Now(), Payload: "{}"})
	})
}

// scraped is the text of a scrape.
type scraped struct {
	t    testing.TB
	text string
}

// value returns the value of a series, written as in the scrape, or "" if it is absent.
func (s scraped) value(series string) string {
	for line := range strings.Lines(s.text) {
		if v, ok := strings.CutPrefix(line, series+" "); ok {
			return strings.TrimSpace(v)
		}
	}
	return ""
}

// is checks pairs of a series and its value.
func (s scraped) is(pairs ...string) {
	s.t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		if got := s.value(pairs[i]); got != pairs[i+1] {
			s.t.Errorf("%s: got %q; want %q", pairs[i], got, pairs[i+1])
		}
	}
}

// series counts the series of the relay's own metrics.
func (s scraped) series() (n int) {
	for line := range strings.Lines(s.text) {
		if strings.HasPrefix(line, "agentmbx_") {
			n++
		}
	}
	return n
}

func encode(v any) string {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	if err := enc.Encode(v); err != nil {
		panic(err)
	}
	return b.String()
}
