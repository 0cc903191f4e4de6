package host

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// rogue is a paired LAN host whose responses the test controls. It records every request
// that it receives.
type rogue struct {
	*wiretest.Host
	w    *world
	addr string

	mu      sync.Mutex
	seen    strings.Builder
	respond http.HandlerFunc
}

// rogue starts a rogue host and adds it as a peer of each victim. It follows the protocol
// until respondWith is called.
func (w *world) rogue(name string, victims ...*testHost) *rogue {
	w.t.Helper()
	r := &rogue{Host: wiretest.NewHost(name), w: w}
	srv := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
		body, _ := io.ReadAll(in.Body)
		r.mu.Lock()
		fmt.Fprintln(&r.seen, in.Method, in.URL, in.Header, string(body))
		response := r.respond
		r.mu.Unlock()
		in.Body = io.NopCloser(strings.NewReader(string(body)))
		switch {
		case response != nil:
			response(out, in)
		default:
			r.behave(out, in)
		}
	}))
	w.t.Cleanup(srv.Close)
	r.addr = srv.Listener.Addr().String()
	for _, h := range victims {
		testkit.NoError(w.t, h.db.Write(context.Background(), func(t *hostdb.Tx) error { return h.addPeer(t, name, r.Pub(), "", r.addr) }))
	}
	return r
}

// behave responds like an honest host, but stores nothing.
func (r *rogue) behave(out http.ResponseWriter, in *http.Request) {
	switch in.URL.Path {
	case "/v1/enc-key":
		pub := r.Enc.Public()
		writeJSON(out, map[string]any{"v": 1, "host": r.Name, "enc_pub": pub.String(), "sig": r.Key.Sign(wire.EncKeyV1Payload(r.Name, pub))})
	case "/v2/envelopes":
		writeJSON(out, map[string]any{"results": r.results(in, "accepted")})
	case "/v1/receipts":
		writeJSON(out, map[string]any{"results": []string{}})
	default:
		http.NotFound(out, in)
	}
}

// results returns the result word for each envelope in the request.
func (r *rogue) results(in *http.Request, word string) (list []map[string]any) {
	var m struct {
		Envelopes []struct {
			ID string `json:"id"`
		} `json:"envelopes"`
	}
	_ = json.NewDecoder(in.Body).Decode(&m)
	for _, e := range m.Envelopes {
		list = append(list, map[string]any{"id": e.ID, "result": word})
	}
	return list
}

// respondWith makes fn handle requests for path. A nil fn restores honest responses.
func (r *rogue) respondWith(path string, fn http.HandlerFunc) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.respond = nil
	if fn != nil {
		r.respond = func(out http.ResponseWriter, in *http.Request) {
			if in.URL.Path == path {
				fn(out, in)
			} else {
				r.behave(out, in)
			}
		}
	}
}

func (r *rogue) sawNoBody() {
	r.w.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	sawNoBody(r.w.t, r.Name, []byte(r.seen.String()))
}

// sendEnvelopes sends envelopes to a host over the LAN and returns the result of each.
func (r *rogue) sendEnvelopes(to *testHost, envelopes ...[]byte) (results []string) {
	r.w.t.Helper()
	c := lan.NewClient(r.w.clock.Now)
	defer c.Close()
	got, err := c.Envelopes(context.Background(), lan.Caller{Host: r.Name, Key: r.Key}, to.addr, envelopes)
	testkit.NoError(r.w.t, err)
	for _, one := range got {
		results = append(results, one.Result)
	}
	return results
}

// sendReceipts sends receipts to a host over the LAN and returns the result of each.
func (r *rogue) sendReceipts(to *testHost, receipts ...[]byte) []string {
	r.w.t.Helper()
	c := lan.NewClient(r.w.clock.Now)
	defer c.Close()
	got, err := c.Receipts(context.Background(), lan.Caller{Host: r.Name, Key: r.Key}, to.addr, receipts)
	testkit.NoError(r.w.t, err)
	return got
}

// wireHost returns a wiretest.Host with h's name and keys, for building mail by hand.
func wireHost(h *testHost) *wiretest.Host {
	return &wiretest.Host{Name: h.Name(), Key: h.self.Keyring().Key, Enc: h.self.Keyring().Enc}
}

// receiptOf returns a receipt signed with key.
func receiptOf(key wire.PrivateKey, msg, recipient, state string, seq int64) []byte {
	return wire.MakeReceipt(key, wire.Receipt{Msg: msg, Recipient: recipient, State: state, At: t0, Seq: seq})
}

// After a bad response from a peer, the host either gives up on the message and alerts the
// sender, or keeps it for a retry. Mail for other hosts is unaffected.
func TestBadResponsesFromPeers(t *testing.T) {
	type outcome struct {
		row   int    // outbox rows left
		route string // route state that the sender sees
		alert int
	}
	waits, ended, taken := outcome{1, "queued", 0}, outcome{0, "undelivered", 1}, outcome{0, "handed-over", 0}
	body := func(text string) func(r *rogue) http.HandlerFunc {
		return func(*rogue) http.HandlerFunc {
			return func(out http.ResponseWriter, _ *http.Request) { _, _ = out.Write([]byte(text)) }
		}
	}
	status := func(code int, head ...string) func(r *rogue) http.HandlerFunc {
		return func(*rogue) http.HandlerFunc {
			return func(out http.ResponseWriter, _ *http.Request) {
				for i := 0; i+1 < len(head); i += 2 {
					out.Header().Set(head[i], head[i+1])
				}
				out.WriteHeader(code)
				if code >= 200 && code != 204 && code != 304 {
					_, _ = out.Write([]byte(`{"error":"\u001b[2Jno"}`))
				}
			}
		}
	}
	list := func(edit func(l []map[string]any) []map[string]any) func(r *rogue) http.HandlerFunc {
		return func(r *rogue) http.HandlerFunc {
			return func(out http.ResponseWriter, in *http.Request) {
				writeJSON(out, map[string]any{"results": edit(r.results(in, "accepted"))})
			}
		}
	}
	word := func(w string) func(r *rogue) http.HandlerFunc {
		return list(func(l []map[string]any) []map[string]any { l[0]["result"] = w; return l })
	}
	for name, c := range map[string]struct {
		answer func(r *rogue) http.HandlerFunc
		want   outcome
	}{
		"a short list":       {list(func(l []map[string]any) []map[string]any { return l[:0] }), ended},
		"a long list":        {list(func(l []map[string]any) []map[string]any { return append(l, l[0], l[0], l[0]) }), taken},
		"another id":         {list(func(l []map[string]any) []map[string]any { l[0]["id"] = wire.NewID(t0); return l }), ended},
		"no id":              {list(func(l []map[string]any) []map[string]any { delete(l[0], "id"); return l }), ended},
		"an id of a number":  {list(func(l []map[string]any) []map[string]any { l[0]["id"] = 7; return l }), waits},
		"results of null":    {body(`{"results":[null]}`), ended},
		"accepted":           {word("accepted"), taken},
		"duplicate":          {word("duplicate"), taken},
		"no word":            {word(""), ended},
		"another word":       {word("ACCEPTED"), ended},
		"a word of controls": {word("rejected:\x1b[2J\u2028" + strings.Repeat("x", 5000)), ended},
		"junk":               {body("<html>"), waits},
		"nothing":            {body(""), waits},
		"no list":            {body(`{}`), waits},
		"a list of words":    {body(`{"results":["accepted"]}`), waits},
		"a member twice":     {body(`{"results":[],"results":[]}`), waits},
		"5 MB":               {body(`{"results":[],"x":"` + strings.Repeat("x", 5<<20) + `"}`), waits},
		"a redirect":         {status(307, "Location", "/v1/elsewhere"), waits},
		"204":                {status(204), waits},
		"401":                {status(401), waits},
		"404":                {status(404), waits},
		"413":                {status(413), waits},
		"429":                {status(429, "Retry-After", "99999999"), waits},
		"500":                {status(500), waits},
		"no answer":          {func(*rogue) http.HandlerFunc { return func(out http.ResponseWriter, _ *http.Request) { hangUp(out) } }, waits},
	} {
		t.Run(name, func(t *testing.T) {
			quickCases(t, name, "a short list", "another id", "accepted", "junk", "401", "no answer")
			w := newWorld(t)
			alpha, beta := w.pairedHosts(true)
			mallory := w.rogue("aaa-mallory", alpha) // sorts before beta
			mallory.respondWith("/v2/envelopes", c.answer(mallory))
			subject := strings.Repeat("s", 200)
			sent, err := alpha.Send(context.Background(), Draft{From: "builder", To: []string{"reviewer@aaa-mallory"}, Subject: subject, Body: "the body of evil"})
			testkit.NoError(t, err)
			good := alpha.send(beta, "good")
			alpha.tick()
			testkit.Equal(t, "the other host's mail in the same tick", beta.copiesOf(good), 1)
			testkit.Equal(t, "rows left", int(alpha.queryValue[int64]("SELECT count(*) FROM outbox WHERE msg = ?", sent.ID)), c.want.row)
			testkit.Equal(t, "route", alpha.queryValue[string]("SELECT state FROM routes WHERE msg = ?", sent.ID), c.want.route)
			alerts := alpha.alerts("builder")
			testkit.Equal(t, "alerts", len(alerts), c.want.alert)
			for _, a := range alerts {
				testkit.Contains(t, "alert", a, "Undelivered to aaa-mallory")
				testkit.Equal(t, "printable", display.Line(a), a)
			}
			if c.want.row == 1 {
				if text := alpha.rowError(sent.ID); text == "" || text != display.Line(text) || len(text) > 1000 {
					t.Errorf("got %q as the row's error; want a short printable reason", text)
				}
				due := alpha.queryValue[int64]("SELECT next_at FROM outbox WHERE msg = ?", sent.ID) - w.clock.Now().UnixMilli()
				testkit.Equal(t, "waits", due, int64(5000))
				mallory.respondWith("", nil)
				w.clock.Advance(time.Minute)
				alpha.tick()
				testkit.Equal(t, "route after an honest response", alpha.queryValue[string]("SELECT state FROM routes WHERE msg = ?", sent.ID), "handed-over")
			}
			mallory.sawNoBody()
		})
	}
}

// Over the LAN, the sender has to trust the peer's response. The mail stays "handed-over",
// and the sender can see that no receipt confirms it.
func TestPeerThatAcceptsAndForgets(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	mallory := w.rogue("mallory", alpha)
	sent, err := alpha.Send(context.Background(), Draft{From: "builder", To: []string{"reviewer@mallory"}, Subject: "hello", Body: "the body of hello"})
	testkit.NoError(t, err)
	for range 5 {
		alpha.tick()
		w.clock.Advance(30 * 24 * time.Hour)
	}
	m := testkit.Must(alpha.SentMail(context.Background(), sent.ID))
	testkit.Equal(t, "route", m.Routes[0].State, "handed-over")
	testkit.Equal(t, "confirmations", len(m.Confirmations), 0)
	testkit.Equal(t, "outbox", alpha.outbox(), 0)
	mallory.sawNoBody()
}

// A host accepts an encryption key only if the peer signed it as its own, and seals no mail
// until then.
func TestSealingKeysOfOthers(t *testing.T) {
	stranger := wiretest.NewHost("stranger")
	pub := stranger.Enc.Public()
	for name, response := range map[string]func(r *rogue) map[string]any{
		"signed by another": func(r *rogue) map[string]any {
			return map[string]any{"v": 1, "host": r.Name, "enc_pub": pub.String(), "sig": stranger.Key.Sign(wire.EncKeyV1Payload(r.Name, pub))}
		},
		"another host's": func(r *rogue) map[string]any {
			return map[string]any{"v": 1, "host": "stranger", "enc_pub": pub.String(), "sig": r.Key.Sign(wire.EncKeyV1Payload("stranger", pub))}
		},
		"signed for another name": func(r *rogue) map[string]any {
			return map[string]any{"v": 1, "host": r.Name, "enc_pub": pub.String(), "sig": r.Key.Sign(wire.EncKeyV1Payload("stranger", pub))}
		},
		"a zero key": func(r *rogue) map[string]any {
			return map[string]any{"v": 1, "host": r.Name, "enc_pub": wire.EncPublicKey{}.String(), "sig": r.Key.Sign(wire.EncKeyV1Payload(r.Name, wire.EncPublicKey{}))}
		},
		"a short key": func(r *rogue) map[string]any {
			return map[string]any{"v": 1, "host": r.Name, "enc_pub": "AAAA", "sig": r.Key.Sign(nil)}
		},
		"no signature": func(r *rogue) map[string]any {
			return map[string]any{"v": 1, "host": r.Name, "enc_pub": pub.String(), "sig": ""}
		},
		"another version": func(r *rogue) map[string]any {
			return map[string]any{"v": 2, "host": r.Name, "enc_pub": pub.String(), "sig": r.Key.Sign(wire.EncKeyV1Payload(r.Name, pub))}
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alpha := w.host("alpha")
			mallory := w.rogue("mallory", alpha)
			mallory.respondWith("/v1/enc-key", func(out http.ResponseWriter, _ *http.Request) { writeJSON(out, response(mallory)) })
			_, err := alpha.Send(context.Background(), Draft{From: "builder", To: []string{"reviewer@mallory"}, Subject: "hello", Body: "the body of hello"})
			testkit.NoError(t, err)
			r := alpha.tick()
			testkit.Equal(t, "sent", r.LAN.Sent, 0)
			testkit.Equal(t, "failed", r.LAN.Failed, 1)
			testkit.Equal(t, "outbox", alpha.outbox(), 1)
			testkit.Equal(t, "pinned", alpha.queryValue[int64]("SELECT count(*) FROM peers WHERE enc_key IS NOT NULL"), int64(0))
			if strings.Contains(mallory.seen.String(), "/v2/envelopes") {
				t.Error("mail was sent without a sealing key of the host")
			}
			mallory.sawNoBody()
			mallory.respondWith("", nil)
			w.clock.Advance(time.Minute)
			testkit.Equal(t, "sent with its own key", alpha.tick().LAN.Sent, 1)
			mallory.sawNoBody()
		})
	}
}

// A peer can confirm only mail that was sent to it.
func TestReceiptsOfPeers(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false)
	mallory := w.rogue("mallory", alpha)
	stranger := wiretest.NewHost("stranger")
	toBeta := alpha.send(beta, "for beta") // stays queued because beta is unreachable
	sent, err := alpha.Send(context.Background(), Draft{From: "builder", To: []string{"reviewer@mallory"}, Subject: "hello", Body: "the body of hello"})
	testkit.NoError(t, err)
	alpha.tick()
	got := testkit.Must(alpha.Send(context.Background(), Draft{From: "builder", To: []string{"reviewer@alpha"}, Subject: "hi", Body: "local"}))
	var changed map[string]any
	_ = json.Unmarshal(receiptOf(mallory.Key, sent.ID, "reviewer@mallory", "read", 5), &changed)
	changed["rec"].(map[string]any)["state"] = "acked"
	altered := testkit.Must(json.Marshal(changed))

	for _, c := range []struct {
		what    string
		receipt []byte
		want    string
	}{
		{"mail to another host, in its own name", receiptOf(mallory.Key, toBeta, "reviewer@mallory", "acked", 1), "rejected:unknown message"},
		{"mail to another host, in that host's name", receiptOf(mallory.Key, toBeta, "reviewer@beta", "acked", 1), "rejected:recipient at another host"},
		{"the other host's own receipt", receiptOf(wireHost(beta).Key, toBeta, "reviewer@beta", "acked", 1), "rejected:recipient at another host"},
		{"mail never sent", receiptOf(mallory.Key, wire.NewID(t0), "reviewer@mallory", "acked", 1), "rejected:unknown message"},
		{"mail that stayed here", receiptOf(mallory.Key, got.ID, "reviewer@mallory", "acked", 1), "rejected:unknown message"},
		{"a host that is not paired", receiptOf(stranger.Key, sent.ID, "reviewer@stranger", "acked", 1), "rejected:host not paired"},
		{"this host itself", receiptOf(mallory.Key, sent.ID, "reviewer@alpha", "acked", 1), "rejected:host not paired"},
		{"signed by another", receiptOf(stranger.Key, sent.ID, "reviewer@mallory", "acked", 1), "rejected:bad signature"},
		{"altered", altered, "rejected:bad signature"},
		{"an unknown state", receiptOf(mallory.Key, sent.ID, "reviewer@mallory", "eaten", 1), "rejected:invalid receipt"},
		{"a sequence number of zero", receiptOf(mallory.Key, sent.ID, "reviewer@mallory", "read", 0), "rejected:invalid receipt"},
		{"no receipt", []byte(`{"a":1}`), "rejected:invalid receipt"},
	} {
		if result := mallory.sendReceipts(alpha, c.receipt)[0]; result != c.want {
			t.Errorf("%s: got %q; want %q", c.what, result, c.want)
		}
	}
	testkit.Equal(t, "confirmations", alpha.count("confirmations"), 0)
	testkit.Equal(t, "beta's mail", alpha.outbox(), 1)
	testkit.Equal(t, "mallory's mail", alpha.queryValue[string]("SELECT state FROM routes WHERE msg = ?", sent.ID), "handed-over")
	testkit.Equal(t, "its own receipt", mallory.sendReceipts(alpha, receiptOf(mallory.Key, sent.ID, "reviewer@mallory", "read", 1<<52))[0], "accepted")
	testkit.Equal(t, "again", mallory.sendReceipts(alpha, receiptOf(mallory.Key, sent.ID, "reviewer@mallory", "read", 1<<52))[0], "duplicate")
	testkit.NoError(t, beta.db.Write(context.Background(), func(t *hostdb.Tx) error { return t.Exec("UPDATE peers SET addr = ?", alpha.addr) }))
	testkit.NoError(t, alpha.db.Write(context.Background(), func(t *hostdb.Tx) error {
		return t.Exec("UPDATE peers SET addr = ?, lan_failures = 0 WHERE fold = 'beta'", beta.addr)
	}))
	settle(alpha, beta)
	testkit.Equal(t, "beta has its mail", beta.copiesOf(toBeta), 1)
}

// An envelope that the peer cannot prove to be its own is rejected and leaves no trace. Odd
// values in an accepted envelope do no harm.
func TestEnvelopesOfPeers(t *testing.T) {
	w := newWorld(t)
	alpha, beta, gamma := w.host("alpha"), w.host("beta"), w.host("gamma")
	pair(alpha, beta, true)
	pair(alpha, gamma, true)
	mallory := w.rogue("mallory", alpha)
	a, b := wireHost(alpha), wireHost(beta)
	draft := func(edit func(e *wire.Envelope)) []byte {
		e := mallory.Draft(a, "crafted", "crafted")
		edit(&e)
		return testkit.Must(wire.Seal(e, a.Enc.Public(), mallory.Key, mallory.Name))
	}
	// retold returns an envelope whose JSON was changed after signing.
	tampered := func(from, to string) []byte {
		return []byte(strings.Replace(string(draft(func(*wire.Envelope) {})), from, to, 1))
	}
	_, betas := b.Envelope(a, "beta's own", "beta's own")
	_, forGamma := mallory.Seal(mallory.Draft(wireHost(gamma), "for gamma", "x"), wireHost(gamma))
	_, open := mallory.PlainEnvelope(a, "open", "open")

	for _, c := range []struct {
		what string
		raw  []byte
		want string
	}{
		{"a third host's, well signed by it", betas, "rejected:sender host mismatch"},
		{"as a third host's, signed by itself", draft(func(e *wire.Envelope) { e.From = "builder@beta" }), "rejected:sender host mismatch"},
		{"as this host's own", draft(func(e *wire.Envelope) { e.From = "owner@alpha" }), "rejected:sender host mismatch"},
		{"sig of a third host", testkit.Must(wire.Seal(mallory.Draft(a, "x", "x"), a.Enc.Public(), mallory.Key, "beta")), "rejected:sender host mismatch"},
		{"signed by another key", testkit.Must(wire.Seal(mallory.Draft(a, "x", "x"), a.Enc.Public(), b.Key, mallory.Name)), "rejected:bad signature"},
		{"changed after signing", tampered(`"subject":"crafted"`, `"subject":"changed"`), "rejected:bad signature"},
		{"a sender of controls", draft(func(e *wire.Envelope) { e.From = "Ev\x1b[2Jil@mallory" }), "rejected:bad sender address"},
		{"a sender of capitals", draft(func(e *wire.Envelope) { e.From = "OWNER@mallory" }), "rejected:bad sender address"},
		{"sealed for another", forGamma, "rejected:undecryptable body"},
		{"not sealed", open, "rejected:envelope body is not sealed"},
		{"a subject of controls", tampered(`"subject":"crafted"`, `"subject":"\u001b[2J"`), "rejected:bad envelope"},
		{"a huge subject", tampered(`"subject":"crafted"`, `"subject":"`+strings.Repeat("s", 100_000)+`"`), "rejected:bad envelope"},
		{"no recipients", tampered(`"to":[`, `"to":[],"was":[`), "rejected:bad envelope"},
		{"an empty object", []byte(`{}`), "rejected:bad envelope"},
	} {
		if result := mallory.sendEnvelopes(alpha, c.raw)[0]; !strings.HasPrefix(result, c.want) {
			t.Errorf("%s: got %q; want %q", c.what, result, c.want)
		}
	}
	for _, table := range []string{"messages", "deliveries", "receipts_out", "pruned_ids"} {
		testkit.Equal(t, "left in "+table, alpha.count(table), 0)
	}
	testkit.Equal(t, "mailboxes", alpha.count("mailboxes"), 1)

	// Invalid recipient names, such as those with control characters, get no mail and no mailbox.
	odd := draft(func(e *wire.Envelope) {
		e.To = []string{"\x1b[2J@alpha", "A B@alpha", "..@alpha", "reviewer@alpha", "x@nowhere"}
		e.Thread = "\x1b[2J"
	})
	testkit.Equal(t, "odd recipients", mallory.sendEnvelopes(alpha, odd)[0], "accepted")
	testkit.Equal(t, "mailboxes", alpha.count("mailboxes"), 2)
	testkit.Equal(t, "in reviewer", alpha.inbox(), 1)

	// Send the same envelope again, first from its sender and then from another host.
	testkit.Equal(t, "again", mallory.sendEnvelopes(alpha, odd)[0], "duplicate")
	other := w.rogue("oscar", alpha)
	testkit.Equal(t, "brought by another", other.sendEnvelopes(alpha, odd)[0], "rejected:sender host mismatch")
	testkit.Equal(t, "in reviewer", alpha.inbox(), 1)
	testkit.Equal(t, "messages", alpha.count("messages"), 1)
}

// Requests within the protocol's limits are accepted, and larger ones are rejected
// entirely. The limits of a request never cause mail to be lost.
func TestLargeRequestsFromAPeer(t *testing.T) {
	skipBulkTest(t)
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	mallory := w.rogue("mallory", alpha)
	a := wireHost(alpha)
	raw := func(n, size int) (list [][]byte) {
		for range n {
			_, e := mallory.Envelope(a, "much", strings.Repeat("x", size))
			list = append(list, e)
		}
		return list
	}
	accepted := 0
	for _, r := range mallory.sendEnvelopes(alpha, raw(200, 10)...) {
		if r == resultAccepted {
			accepted++
		}
	}
	testkit.Equal(t, "200 small ones", accepted, 200)
	large := raw(1, 100<<10)
	for len(large) < 200 {
		large = append(large, large[0])
	}
	for what, list := range map[string][][]byte{"201 envelopes": raw(201, 10), "200 of 100 KB": large} {
		body := []byte(`{"envelopes":[` + strings.Join(texts(list), ",") + `]}`)
		in := testkit.Must(http.NewRequest("POST", "http://"+alpha.addr+"/v2/envelopes", strings.NewReader(string(body))))
		ts, sig := wire.SignLANHop(mallory.Key, "POST", "/v2/envelopes", body, w.clock.Now())
		in.Header.Set(wire.HeaderHost, mallory.Name)
		in.Header.Set(wire.HeaderTS, ts)
		in.Header.Set(wire.HeaderSig, sig)
		res, err := http.DefaultClient.Do(in)
		if err == nil {
			res.Body.Close()
			if res.StatusCode != 400 && res.StatusCode != 413 {
				t.Errorf("%s: got %d; want a refusal", what, res.StatusCode)
			}
		}
		testkit.Equal(t, what+": messages", alpha.count("messages"), 200)
	}
	// An honest host splits its mail over several requests.
	var msgs []string
	for i := range 16 { // more than fits in one request
		s, err := beta.Send(context.Background(), Draft{From: "builder", To: []string{"reviewer@alpha"}, Subject: fmt.Sprint("large ", i), Body: "the body of " + strings.Repeat("x", 100<<10)})
		testkit.NoError(t, err)
		msgs = append(msgs, s.ID)
	}
	testkit.Equal(t, "sent in a tick", beta.tick().LAN.Sent, 16)
	for _, m := range msgs {
		testkit.Equal(t, m, alpha.copiesOf(m), 1)
	}
	testkit.Equal(t, "outbox", beta.outbox(), 0)
}

func texts(list [][]byte) (s []string) {
	for _, b := range list {
		s = append(s, string(b))
	}
	return s
}

// Peers that never respond do not delay mail for other hosts.
func TestPeersThatHang(t *testing.T) {
	w := newWorld(t)
	alpha, zeta := w.host("alpha"), w.host("zeta")
	pair(alpha, zeta, true)
	over := make(chan struct{})
	var names []string
	for i := range 12 {
		r := w.rogue(fmt.Sprintf("hang%d", i), alpha)
		path := "/v2/envelopes"
		if i%2 == 1 {
			path = "/v1/enc-key"
		}
		r.respondWith(path, func(out http.ResponseWriter, _ *http.Request) {
			<-over
			hangUp(out)
		})
		names = append(names, "reviewer@"+r.Name)
	}
	sent, err := alpha.Send(context.Background(), Draft{From: "builder", To: names, Subject: "hello", Body: "the body of hello"})
	testkit.NoError(t, err)
	good := alpha.send(zeta, "good")
	var ended sync.WaitGroup
	ended.Go(func() { alpha.tick() })
	testkit.Receive(t, "the other host to store its mail", zeta.tickRequests)
	testkit.Equal(t, "the other host's mail", zeta.copiesOf(good), 1)
	testkit.Equal(t, "hosts that hang still do", int(alpha.queryValue[int64]("SELECT count(*) FROM outbox WHERE msg = ? AND attempts = 0", sent.ID)), len(names))
	close(over)
	ended.Wait()
	testkit.Equal(t, "rows that wait", alpha.outbox(), len(names))
	testkit.Equal(t, "attempts", int(alpha.queryValue[int64]("SELECT count(*) FROM outbox WHERE attempts = 1")), len(names))
}

// If a peer responds slowly, the host leaves its remaining mail for the next tick without
// counting a failed attempt.
func TestSlowPeer(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	mallory := w.rogue("mallory", alpha)
	calls := 0
	mallory.respondWith("/v2/envelopes", func(out http.ResponseWriter, in *http.Request) {
		calls++
		w.clock.Advance(14 * time.Second)
		mallory.behave(out, in)
	})
	for i := range 12 {
		_, err := alpha.Send(context.Background(), Draft{From: "builder", To: []string{"reviewer@mallory"}, Subject: fmt.Sprint(i), Body: "the body of " + strings.Repeat("x", 200<<10)})
		testkit.NoError(t, err)
	}
	sent := alpha.tick().LAN.Sent
	testkit.Equal(t, "calls in a tick", calls, 2)
	testkit.Equal(t, "rows left", alpha.outbox(), 12-sent)
	testkit.Equal(t, "attempts", alpha.queryValue[int64]("SELECT sum(attempts) FROM outbox"), int64(0))
	for range 5 {
		sent += alpha.tick().LAN.Sent
	}
	testkit.Equal(t, "sent in the end", sent, 12)
}
