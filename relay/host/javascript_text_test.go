package host

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// cutEnvelope returns mail whose subject and ref contain lone surrogates.
func cutEnvelope(from, to *testHost) (id string, doc []byte) {
	key := from.self.Keyring().Key
	id = wire.NewID(from.now())
	doc = testkit.Must(wire.Seal(wire.Envelope{
		ID: id, TS: wire.FormatTime(from.now()), From: "builder@" + from.Name(), To: []string{"reviewer@" + to.Name()},
		Thread: id, Kind: "message", Subject: "done (high)", Refs: []string{"(low)"}, Body: "text",
	}, to.self.Keyring().Enc.Public(), key, from.Name()))
	stale := testkit.Must(wire.ParseEnvelope(doc)).Sig.Value
	doc = []byte(strings.NewReplacer("(high)", `\ud83d`, "(low)", `\ude00`).Replace(string(doc)))
	signed := regexp.MustCompile(`"sig":\{[^}]*\},`).ReplaceAll(testkit.Must(wire.Canonical(doc)), nil)
	return id, bytes.Replace(doc, []byte(stale), []byte(key.Sign(signed)), 1)
}

// cutReceipt returns a receipt whose note contains a lone surrogate.
func cutReceipt(from *testHost, msg string) (id string, doc []byte) {
	rec := fmt.Appendf(nil, `{"at":%q,"msg":%q,"note":"ok \ud83d","recipient":"builder@%s","seq":1,"state":"acked","type":"receipt","v":1}`,
		wire.FormatTime(from.now()), msg, from.Name())
	doc = fmt.Appendf(nil, `{"rec":%s,"sig":%q}`, rec, from.self.Keyring().Key.Sign(rec))
	return testkit.Must(wire.CheckReceipt(doc)).ID(), doc
}

// pushAmongMalformed sends doc in one batch with malformed documents and checks
// that only those are rejected. The transport is the name of the subtest.
func pushAmongMalformed(t *testing.T, from, to *testHost, kind, id string, doc []byte) {
	t.Helper()
	malformed := [][]byte{
		[]byte(`{"a":1,"a":2}`), []byte("{\"subject\":\"\xff\"}"), []byte(`7`), []byte(`{"v":1e999}`),
		[]byte(strings.Repeat("[", 20_000) + strings.Repeat("]", 20_000)),
	}
	batch := append(malformed, doc)
	relayClient := testkit.Must(client.New(from.w.relay.url, client.Options{Now: from.now}))
	var results []string
	switch path.Base(t.Name()) {
	case "v1": // a v1 push stops at the first envelope that is rejected
		for _, bad := range malformed {
			stored, reason, err := relayClient.V1Push(t.Context(), from.relayCaller(), [][]byte{doc, bad})
			if err != nil || stored != 1 || reason == "" {
				t.Errorf("%.20q: got %d stored, %q, %v; want 1 and a reason", bad, stored, reason, err)
			}
		}
		return
	case "v2":
		var items []client.Item
		for _, d := range batch {
			items = append(items, client.Item{Kind: kind, ID: id, Target: to.Key(), Wire: d})
		}
		for _, r := range testkit.Must(relayClient.Push(t.Context(), from.relayCaller(), items)) {
			results = append(results, r.Status)
		}
	case "lan":
		results = postRawBatch(t, from, to, kind, batch)
	}
	if len(results) != len(batch) {
		t.Fatalf("got %q; want %d results", results, len(batch))
	}
	for i := range malformed {
		testkit.Contains(t, "malformed document", results[i], "rejected:")
	}
	testkit.Contains(t, "valid document", results[len(malformed)], "accepted")
}

// postRawBatch makes the LAN request itself, because lan.Client sends only strict JSON.
func postRawBatch(t *testing.T, from, to *testHost, kind string, batch [][]byte) (results []string) {
	route := map[string]string{wire.KindEnvelope: "/v2/envelopes", wire.KindReceipt: "/v1/receipts"}[kind]
	body := fmt.Appendf(nil, `{"%ss":[%s]}`, kind, bytes.Join(batch, []byte(",")))
	req := testkit.Must(http.NewRequestWithContext(t.Context(), "POST", to.lanSrv.URL+route, bytes.NewReader(body)))
	ts, sig := wire.SignLANHop(from.self.Keyring().Key, "POST", route, body, from.now())
	req.Header.Set(wire.HeaderHost, from.Name())
	req.Header.Set(wire.HeaderTS, ts)
	req.Header.Set(wire.HeaderSig, sig)
	resp := testkit.Must(to.lanSrv.Client().Do(req))
	defer resp.Body.Close()
	var response struct{ Results []json.RawMessage }
	testkit.NoError(t, json.NewDecoder(resp.Body).Decode(&response))
	for _, r := range response.Results {
		results = append(results, string(r))
	}
	return results
}

func TestLoneSurrogatesCrossEveryTransport(t *testing.T) {
	eachTransport(t, func(t *testing.T, alpha, beta *testHost) {
		id, doc := cutEnvelope(alpha, beta)
		pushAmongMalformed(t, alpha, beta, wire.KindEnvelope, id, doc)
		beta.tick()
		m, err := beta.Read(t.Context(), "reviewer", id)
		testkit.NoError(t, err)
		testkit.Equal(t, "subject", m.Subject, "done \ufffd")
		testkit.Equal(t, "ref", m.Refs[0], "\ufffd")
		testkit.Equal(t, "subject in the inbox", testkit.Must(beta.Inbox(t.Context(), "reviewer", "", true, 1))[0].Subject, m.Subject)
		stored := beta.queryValue[[]byte]("SELECT envelope FROM messages WHERE id = ?", id)
		testkit.Contains(t, "stored envelope", string(stored), `"done \ud83d"`)
		testkit.NoError(t, wire.VerifyEnvelope(stored, alpha.Key()))

		reply := testkit.Must(beta.Send(t.Context(), Draft{To: []string{m.From}, ReplyTo: id, Subject: "Re: " + m.Subject}))
		testkit.Equal(t, "thread of the reply", testkit.Must(beta.SentMail(t.Context(), reply.ID)).Thread, id)
		if path.Base(t.Name()) == "v1" {
			return // v1 has no receipts
		}
		id, doc = cutReceipt(alpha, reply.ID)
		pushAmongMalformed(t, alpha, beta, wire.KindReceipt, id, doc)
		beta.tick()
		testkit.Equal(t, "stored receipt", beta.queryValue[string]("SELECT receipt FROM confirmations"), string(doc))
		testkit.Equal(t, "note", testkit.Must(beta.SentMail(t.Context(), reply.ID)).Confirmations[0].Note, "ok \ufffd")
	})
}

func TestLoneSurrogatesSurviveQuarantine(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.host("alpha"), w.host("beta")
	id, doc := cutEnvelope(alpha, beta)
	item := client.PulledItem{Seq: 1, Kind: wire.KindEnvelope, ID: id, Sender: alpha.Key().String(), Wire: doc, WireOK: true}
	testkit.NoError(t, beta.db.Write(t.Context(), func(t *hostdb.Tx) error {
		return beta.receiveItem(t, &session{url: w.relay.url}, item, &RelayReport{})
	}))
	q := testkit.Must(beta.Quarantined(t.Context(), 1))
	testkit.Equal(t, "reason", q.Reason, hostdb.NotPaired)
	testkit.Equal(t, "wire", string(q.Wire), string(doc))
	pair(alpha, beta, false)
	beta.tick()
	testkit.Equal(t, "body after release", beta.body(id), "text")
}

func (h *testHost) relayCaller() client.Caller {
	return client.Caller{Host: h.Name(), Key: h.self.Keyring().Key}
}
