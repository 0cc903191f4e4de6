package metrics_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/metrics"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// rig is a relay with an admin service and a real store, scraped over HTTP. The test
// controls its clock and its free disk space.

type rig struct {
	t       testing.TB
	now     atomic.Int64 // Unix milliseconds
	free    atomic.Int64 // free bytes on the disk
	quiet   atomic.Bool  // commits are not counted
	metrics *metrics.Metrics
	relay   *relay.Relay
	store   *sqlite.Store
	service *admin.Local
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
	r := &rig{t: t, client: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 100, DisableCompression: true}}}
	r.now.Store(time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC).UnixMilli())
	r.free.Store(device / 2)
	limits := relay.DefaultLimits()
	limits.PushesPerMinute, limits.EnrolPerMinute = 1e9, 1e9
	log := slog.New(slog.DiscardHandler)
	r.metrics = metrics.New(metrics.Options{Version: "test", Retention: 14 * 24 * time.Hour, Hosted: true, Now: r.clock})
	key := must(wire.GenerateKey())
	dir := t.TempDir()
	r.store = must(testdb.Open(t.Context(), sqlite.Options{
		Dir: dir, Key: key.Public(), Now: r.clock, SeqNow: func() int64 { return 0 },
		Free: func(string) (int64, int64, error) { return r.free.Load(), device, nil },
		Committed: func(c sqlite.Commit) {
			if !r.quiet.Load() {
				r.metrics.ObserveCommit(c.Calls, c.Took, c.Sync, c.Err)
			}
		},
	}))
	who := issuer{state: relay.IssuerState{Issuer: "https://accounts.example", Keys: []string{"a", "b"}, FetchedAt: r.clock(), Usable: true}}
	r.relay = must(relay.New(t.Context(), relay.Options{Store: r.store, Key: key, Version: "test", Limits: limits, Authority: authority.HostKey{}, Now: r.clock}))
	bucket := offsite.NewClient(offsite.Config{Endpoint: s3test.Start(t).URL, Region: s3test.Region, AccessKeyID: s3test.AccessKeyID, SecretAccessKey: s3test.SecretAccessKey}).Folder(offsite.Location{Bucket: s3test.Bucket}, key.Public())
	r.service = must(admin.NewLocal(admin.Options{Relay: r.relay, Store: r.store, Key: key, Version: "test", Now: r.clock,
		BackupSchedule: "17 3 * * *", DrillSchedule: "43 4 * * 0", Issuer: who, Ended: r.metrics.ObserveRun,
		Offsite: &admin.Offsite{Folder: bucket}, AllowUnencrypted: true,
		Backups: &backup.Folder{Dir: filepath.Join(dir, "backups"), StoreDir: dir, Key: key.Public(), Keep: 2, Version: "test", Log: log, Now: r.clock}}))
	r.metrics.Attach(r.service, r.relay.Counts)
	o := server.Options{Relay: r.relay, Metrics: r.metrics, Answered: r.metrics.ObserveRequest}
	for _, f := range change {
		f(&o)
	}
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	r.url = "http://" + l.Addr().String()
	ctx, stop := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- server.New(o).Serve(ctx, l) }()
	t.Cleanup(func() {
		r.client.CloseIdleConnections()
		stop()
		err := errors.Join(<-served, r.service.Close())
		if failed := r.store.Close(); !errors.Is(failed, store.ErrClosed) {
			err = errors.Join(err, failed)
		}
		if err != nil {
			t.Error(err)
		}
	})
	return r
}

func (r *rig) clock() time.Time { return time.UnixMilli(r.now.Load()).UTC() }

// advance moves the clock forward, which can expire the cached metrics page.
func (r *rig) advance(d time.Duration) { r.now.Add(d.Milliseconds()) }

// do sends a request, signed by from unless that is nil, and returns the response.
func (r *rig) do(from *wiretest.Host, method, target, body string) (status int, header http.Header, response string) {
	r.t.Helper()
	q := must(http.NewRequest(method, r.url+target, strings.NewReader(body)))
	if from != nil {
		for k, v := range from.Hop(method, target, []byte(body), r.clock()) {
			q.Header.Set(k, v)
		}
	}
	return r.send(q)
}

func (r *rig) send(q *http.Request) (status int, header http.Header, response string) {
	r.t.Helper()
	res, err := r.client.Do(q)
	if err != nil {
		r.t.Fatal(err)
	}
	defer res.Body.Close()
	return res.StatusCode, res.Header, string(must(io.ReadAll(res.Body)))
}

// scrape returns an uncached scrape, and fails the test unless the status is 200.
func (r *rig) scrape() scraped {
	r.t.Helper()
	r.advance(time.Second)
	status, _, text := r.do(nil, "GET", "/metrics", "")
	if status != 200 {
		r.t.Fatalf("scrape: got %d %s; want 200", status, text)
	}
	return scraped{r.t, text}
}

func (r *rig) enrol(name string) *wiretest.Host {
	r.t.Helper()
	h := wiretest.NewHost(name)
	_, _, text := r.do(nil, "POST", "/v1/relay/challenge", encode(map[string]any{"host": h.Name, "pubkey": h.Pub()}))
	var c struct{ Challenge string }
	if err := json.Unmarshal([]byte(text), &c); err != nil {
		r.t.Fatalf("%v: %s", err, text)
	}
	status, _, text := r.do(nil, "POST", "/v1/relay/enrol", encode(map[string]any{"host": h.Name, "pubkey": h.Pub(), "owner_fp": "",
		"sig": h.Key.Sign(wire.EnrolPayload(c.Challenge, h.Name, h.Pub(), ""))}))
	if status != 200 {
		r.t.Fatalf("enrol: got %d %s", status, text)
	}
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
	r.t.Helper()
	status, _, text := r.do(from, "POST", "/v2/relay/items", body)
	return status, text
}

// ran runs a job and fails the test unless it succeeds.
func (r *rig) ran(job string) {
	r.t.Helper()
	run := must(r.service.StartJob(r.t.Context(), jobs.Request{Job: job, By: "test"}))
	for tick := time.NewTicker(time.Millisecond); run.Outcome == ""; <-tick.C {
		run = must(r.service.Run(r.t.Context(), run.ID))
	}
	if run.Outcome != "ok" {
		r.t.Fatalf("%s: got %+v", job, run)
	}
}

// populate triggers every kind of event that has a metric.
func (r *rig) populate() {
	r.t.Helper()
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
		r.ran(job)
	}
	if err := r.store.Update(r.t.Context(), func(tx store.Tx) error {
		return tx.AddEvidence(store.Evidence{Org: [16]byte{1}, Aggregate: "alpha", Type: "relay.acked", Class: "metadata",
			Resource: "session", ResourceID: "alpha", ResourceVersion: 1, At: r.clock(), Payload: "{}"})
	}); err != nil {
		r.t.Fatal(err)
	}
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

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
