package host

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// These helpers make the relay lose or alter responses, change its epoch, or queue
// items that a push would not accept.

const (
	itemsPath = "/v2/relay/items"
	ackPath   = "/v2/relay/ack"
	infoPath  = "/v2/relay/info"
)

// on routes requests with this method and path through fn. All others go straight to the relay.
func (r *testRelay) on(method, path string, fn func(out http.ResponseWriter, in *http.Request, relay http.Handler)) {
	r.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if in.Method == method && in.URL.Path == path {
			fn(out, in, relay)
		} else {
			relay.ServeHTTP(out, in)
		}
	})
}

// hangUp closes the connection without a response.
func hangUp(out http.ResponseWriter) {
	if c, _, err := out.(http.Hijacker).Hijack(); err == nil {
		c.Close()
	}
}

// requestLost drops a request before it reaches the relay.
func requestLost(out http.ResponseWriter, _ *http.Request, _ http.Handler) { hangUp(out) }

// responseLost lets the relay handle a request, then drops the response.
func responseLost(out http.ResponseWriter, in *http.Request, relay http.Handler) {
	relay.ServeHTTP(httptest.NewRecorder(), in)
	hangUp(out)
}

// refusing returns an interceptor that responds with status and body.
func refusing(status int, body string) func(http.ResponseWriter, *http.Request, http.Handler) {
	return func(out http.ResponseWriter, _ *http.Request, _ http.Handler) {
		out.Header().Set("Content-Type", "application/json")
		out.WriteHeader(status)
		_, _ = out.Write([]byte(body))
	}
}

// altering returns an interceptor that lets the relay handle the request, then changes the
// response body.
func altering(change func(body []byte) []byte) func(http.ResponseWriter, *http.Request, http.Handler) {
	return func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		rec := httptest.NewRecorder()
		relay.ServeHTTP(rec, in)
		refusing(rec.Code, string(change(rec.Body.Bytes())))(out, in, relay)
	}
}

type pushResponse struct {
	Results []pushResult `json:"results"`
}

type pushResult struct {
	ItemID  string          `json:"item_id"`
	Status  string          `json:"status"`
	Targets json.RawMessage `json:"targets"`
	Accept  json.RawMessage `json:"accept,omitempty"`
	Sig     string          `json:"sig,omitempty"`
}

// alteringResult returns an interceptor that changes the first result of a push. change
// also receives the relay's original accept.
func alteringResult(change func(r *pushResult, a wire.Accept)) func(http.ResponseWriter, *http.Request, http.Handler) {
	return altering(func(body []byte) []byte {
		var d pushResponse
		var a wire.Accept
		if json.Unmarshal(body, &d) != nil || len(d.Results) == 0 || json.Unmarshal(d.Results[0].Accept, &a) != nil {
			return body
		}
		change(&d.Results[0], a)
		return testkit.Must(json.Marshal(d))
	})
}

// pushes starts recording pushed items. The returned function reports their targets by item ID.
func (r *testRelay) pushes() func() map[string][]string {
	seen := make(chan map[string][]string, 1)
	seen <- map[string][]string{}
	r.on("POST", itemsPath, func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		var b bytes.Buffer
		_, _ = b.ReadFrom(in.Body)
		var d struct {
			Items []struct {
				ID      string `json:"item_id"`
				Targets []struct {
					Key string `json:"host_pubkey"`
				}
			}
		}
		_ = json.Unmarshal(b.Bytes(), &d)
		all := <-seen
		for _, it := range d.Items {
			for _, t := range it.Targets {
				all[it.ID] = append(all[it.ID], t.Key)
			}
		}
		seen <- all
		again := in.Clone(in.Context())
		again.Body = io.NopCloser(&b)
		relay.ServeHTTP(out, again)
	})
	return func() map[string][]string {
		all := <-seen
		seen <- all
		return maps.Clone(all)
	}
}

// newEpoch rotates the epoch, as a restore does, but keeps the store's contents.
func (r *testRelay) newEpoch() {
	testkit.Must(r.Relay.RotateEpoch(context.Background(), "test", "restored"))
}

// plant inserts an item directly into a host's queue, bypassing the checks of a push.
func (r *testRelay) plant(to *testHost, kind, id string, sender wire.PublicKey, body []byte) {
	r.w.t.Helper()
	now := r.w.clock.Now()
	testkit.NoError(r.w.t, r.Store.Update(context.Background(), func(t store.Tx) error {
		_, err := t.Insert(store.Item{
			Target: to.Key(), Kind: kind, ID: id, Sender: sender, Hash: wire.Hash(body), Size: int64(len(body)),
			AcceptedAt: now, ExpiresAt: now.Add(14 * 24 * time.Hour), Wire: body,
		})
		return err
	}))
}

// plantNotice queues an expiry notice for msg, signed with key, for the message's sender.
func (r *testRelay) plantNotice(key wire.PrivateKey, sender *testHost, msg string, target wire.PublicKey) {
	r.w.t.Helper()
	now := r.w.clock.Now()
	id, body := wire.MakeExpiryNotice(key, msg, target, now.Add(-14*24*time.Hour), now)
	r.plant(sender, wire.KindExpired, id, r.Key.Public(), body)
}

// pin adds other as a peer of h, but not the reverse.
func (h *testHost) pin(other *testHost, addr string) {
	h.w.t.Helper()
	testkit.NoError(h.w.t, h.db.Write(context.Background(), func(t *hostdb.Tx) error {
		return h.addPeer(t, other.Name(), other.Key(), "", addr)
	}))
}

// sendByRelay sends a message, checks that the relay accepts it at once, and returns its ID.
func (h *testHost) sendByRelay(to *testHost, subject string) string {
	h.w.t.Helper()
	msg := h.send(to, subject)
	h.lanFailedTwice()
	if r := h.relayPassOnly(); r.Accepted != 1 {
		h.w.t.Fatalf("%s: got %+v; want it accepted by the relay", subject, r)
	}
	return msg
}

// receiveSilently receives mail from the relay and discards the receipts for it.
func (h *testHost) receiveSilently() RelayReport {
	h.w.t.Helper()
	r := h.relayPassOnly()
	h.sql("DELETE FROM receipts_out")
	return r
}

// rowError returns the error of the last attempt to send msg.
func (h *testHost) rowError(msg string) string {
	return h.queryValue[string]("SELECT error FROM outbox WHERE msg = ?", msg)
}

func (h *testHost) count(table string) int {
	return int(h.queryValue[int64]("SELECT count(*) FROM " + table))
}

// quarantineReason returns the reason recorded for the only quarantined item.
func (h *testHost) quarantineReason() string {
	h.w.t.Helper()
	list := testkit.Must(h.Quarantine(context.Background(), 0, 10))
	if len(list) != 1 {
		h.w.t.Errorf("got %d items in quarantine; want 1", len(list))
		return ""
	}
	return list[0].Reason
}

// alertText returns the body of the newest alert in a mailbox.
func (h *testHost) alertText(mailbox string) (text string) {
	h.w.t.Helper()
	for _, m := range testkit.Must(h.Inbox(context.Background(), mailbox, "", true, 1000)) {
		if m.Kind == "alert" {
			text = testkit.Must(h.Read(context.Background(), mailbox, m.ID)).Body
		}
	}
	return text
}

// prune calls Prune and fails the test on an error.
func (h *testHost) prune(age time.Duration) Pruned {
	h.w.t.Helper()
	p, err := h.pruneMail(context.Background(), PruneOptions{Age: age})
	testkit.NoError(h.w.t, err)
	return p
}
