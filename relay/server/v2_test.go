package server_test

//test:file core

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func escape(k wire.PublicKey) string { return url.QueryEscape(k.String()) }

func TestTwoHostsNamedBeta(t *testing.T) {
	r := newRig(t)
	alpha, beta, other := r.enrol("alpha"), r.enrol("beta"), r.enrol("beta")
	r.mustPush(alpha, mail(alpha, beta))

	_, w := alpha.Envelope(beta, "hello", "hi")
	r.call(alpha, "POST", "/v1/relay/messages", envelopes(w)).wantStatus(413).wantBody(`{"stored":0,"error":"recipient host ambiguous"}`)

	info := r.call(nil, "GET", "/v2/relay/info", nil).wantStatus(200).json()
	testkit.Equal(t, "relay key", info["relay_pubkey"].(string), r.Relay.Key().String())
	testkit.Equal(t, "retention", info["limits"].(m)["retention_days"].(float64), 14)
	if _, has := info["you"]; has {
		t.Error("unsigned info has a `you` field")
	}

	for _, h := range []*wiretest.Host{beta, other} {
		you := r.call(h, "GET", "/v2/relay/info", nil).wantStatus(200).json()["you"].(m)
		testkit.Equal(t, "you.pubkey", you["pubkey"].(string), h.Pub().String())
		testkit.Equal(t, "you.host", you["host"].(string), "beta")
	}

	for h, want := range map[*wiretest.Host]int{beta: 1, other: 0} {
		q := r.request(h, "GET", "/v1/relay/messages?after=0", nil)
		q.Header.Del(wire.HeaderKey)
		var p v1Page
		r.do(q).wantStatus(200).decodeInto(&p)
		testkit.Equal(t, "v1 items without a key header", len(p.Items), want)
	}

	epoch := r.epoch()
	target := "/v2/relay/items?after=0&limit=10&epoch=" + epoch
	testkit.Equal(t, "v2 items", len(r.call(beta, "GET", target, nil).page().Items), 1)

	q := r.request(beta, "GET", target, nil)
	q.URL.RawQuery = strings.Replace(q.URL.RawQuery, "after=0", "after=1", 1)
	r.do(q).wantStatus(401).wantBody(`{"error":"bad relay hop"}`)

	r.call(beta, "GET", "/v2/relay/items?after=0&epoch=stale", nil).wantStatus(409).
		wantBody(`{"error":"the epoch has changed","epoch":"%s"}`, epoch)

	q = r.request(beta, "GET", target, nil)
	q.Header.Set(wire.HeaderTS, "NaN")
	r.do(q).wantStatus(401).wantBody(`{"error":"bad relay hop"}`)

	next := wiretest.NewHost("beta")
	doc := wire.MakeRotation(beta.Key, next.Key, "beta", next.Enc.Public(), r.Clock.Now())
	r.call(nil, "POST", "/v2/relay/rotate", m{"rotation": json.RawMessage(doc)}).wantStatus(200).wantBody(`{"moved":1}`)

	testkit.Equal(t, "items of the new key", len(r.call(next, "GET", target, nil).page().Items), 1)
	r.call(beta, "GET", target, nil).wantStatus(401).wantBody(`{"error":"bad relay hop"}`)
	r.call(nil, "POST", "/v2/relay/rotate", m{"rotation": json.RawMessage(doc)}).wantStatus(404, "NOT_ENROLLED")
}

func TestPushResponses(t *testing.T) {
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxBatch, l.PushesPerMinute = 3, 4 }))
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	id, w := alpha.Envelope(beta, "hello", "hi")
	bad := m{"kind": "letter", "item_id": "x\"\u2028", "targets": []any{}}
	good := item("envelope", id, w, beta)
	p := r.call(alpha, "POST", "/v2/relay/items", m{"items": []any{bad, good, m{"item_id": 7}}, "extra": 1}).wantStatus(200)
	res := p.results()
	testkit.Equal(t, "results", len(res), 3)
	testkit.Equal(t, "first", res[0].ItemID+" "+res[0].Status, "x\"\u2028 rejected:bad kind")
	testkit.Equal(t, "third", res[2].ItemID+" "+res[2].Status, " rejected:bad item id")
	if !strings.HasPrefix(string(p.body), `{"results":[{"item_id":"x\"`+"\u2028"+`","status":"rejected:bad kind","targets":[]},`) {
		t.Errorf("a rejected item: got %.200s; want no accept and no targets", p.body)
	}
	a, err := wire.VerifyAccept(res[1].Accept, res[1].Sig, r.Relay.Key())
	if err != nil {
		t.Fatalf("accept: %v", err)
	}
	testkit.Equal(t, "accept", a.ItemID+" "+a.Targets[0].WireHash, fmt.Sprintf("%s %x", id, wire.Hash(w)))
	testkit.Equal(t, "target", res[1].Targets[0]["host_pubkey"].(string), beta.Pub().String())
	testkit.Equal(t, "canonical", string(res[1].Accept), string(testkit.Must(wire.Canonical(res[1].Accept))))
	testkit.Equal(t, "again", r.push(alpha, good)[0].Status, "duplicate")

	for _, body := range []string{`{}`, `[]`, `{"items":{}}`, `{"items":null}`, `{"items":[1,2,3,4]}`, `null`} {
		r.call(alpha, "POST", "/v2/relay/items", body).wantStatus(400, "BAD_BATCH")
	}
	r.call(alpha, "POST", "/v2/relay/items", `{"items":[]}`).wantStatus(200).wantBody(`{"results":[]}`)
	r.push(alpha, good)
	testkit.Equal(t, "over the rate", r.push(alpha, good)[0].Status, "rejected:rate")
}

func TestPagesAndAcks(t *testing.T) {
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxPull = 2 }))
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	for range 3 {
		r.mustPush(alpha, mail(alpha, beta))
	}
	epoch := r.epoch()
	pull := func(query string) pulled { return r.call(beta, "GET", "/v2/relay/items?"+query, nil).page() }
	p := pull("after=0&limit=500&epoch=")
	testkit.Equal(t, "page 1", fmt.Sprint(len(p.Items), p.LastSeq, p.More, p.HeadSeq, p.Epoch), fmt.Sprint(2, 2, true, 3, epoch))
	p = pull("after=2")
	testkit.Equal(t, "page 2", fmt.Sprint(len(p.Items), p.LastSeq, p.More), "1 3 false")
	p = pull("after=3")
	testkit.Equal(t, "an empty page", fmt.Sprint(len(p.Items), p.LastSeq, p.More), "0 3 false")
	testkit.Equal(t, "an empty page's items", p.Items != nil, true)
	testkit.Equal(t, "limit 1", len(pull("after=0&limit=1").Items), 1)
	testkit.Equal(t, "limit 0", len(pull("after=0&limit=0").Items), 2)
	testkit.Equal(t, "no parameters", len(pull("").Items), 2)

	for _, q := range []string{"after=-1", "after=", "after=1.5", "after=+1", "after=%2B1", "after=1e3", "after=0x1", "after=9007199254740992",
		"after=99999999999999999999", "after=1&after=1", "after=0&%61fter=0", "limit=-1", "limit=x", "wait=-1", "wait=1&wait=1", "epoch=a&epoch=a", "epoch=%zz", "%zz=1"} {
		r.call(beta, "GET", "/v2/relay/items?"+q, nil).wantStatus(400, "BAD_QUERY")
	}
	testkit.Equal(t, "unknown parameters", len(pull("x=1&x=2&after=0&AFTER=9&after%20=7").Items), 2)

	at := fmt.Sprintf(`"epoch":"%s","head_seq":3}`, epoch)
	ack := func(e string, through any) *reply {
		return r.call(beta, "POST", "/v2/relay/ack", m{"epoch": e, "through": through})
	}
	for _, through := range []any{4, -1, 1.5, "2", nil, true, []int{1}, 1e300} {
		ack(epoch, through).wantStatus(400).wantBody(`{"error":"through is no sequence number of this queue","code":"BAD_ACK",%s`, at)
	}
	r.call(beta, "POST", "/v2/relay/ack", m{"epoch": epoch}).wantStatus(400, "BAD_ACK")
	ack("stale", 2).wantStatus(409).wantBody(`{"error":"the epoch has changed","code":"EPOCH",%s`, at)
	r.call(beta, "POST", "/v2/relay/ack", m{"epoch": 7, "through": 2}).wantStatus(409, "EPOCH")
	ack(epoch, json.RawMessage(`2e0`)).wantStatus(200).wantBody(`{"acked_through":2,"deleted":2,"head_seq":3}`)
	p = pull("after=0")
	testkit.Equal(t, "left", fmt.Sprint(len(p.Items), p.Items[0].Seq), "1 3")
}

func TestPullServesTheExactBytes(t *testing.T) {
	r := newRig(t)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	var want [][]byte
	for i := range 6 { // enough for a response of several chunks
		_, w := alpha.Envelope(beta, "hello", strings.Repeat("x", 15999*i+i%3))
		want = append(want, w)
		r.mustPush(alpha, item("envelope", testkit.Must(wire.ParseEnvelope(w)).ID, w, beta))
	}
	rid, rw := alpha.Receipt("01HZZZZZZZZZZZZZZZZZZZZZZZ", "read", 1)
	r.mustPush(alpha, item("receipt", rid, rw, beta))
	p := r.call(beta, "GET", "/v2/relay/items?after=0", nil).page()
	testkit.Equal(t, "items", len(p.Items), 7)
	for i, w := range want {
		testkit.Equal(t, "bytes", string(p.Items[i].Wire), string(w))
	}
	testkit.Equal(t, "the receipt", p.Items[6].Kind+" "+p.Items[6].ItemID+" "+p.Items[6].Sender, "receipt "+rid+" "+alpha.Pub().String())
	v1 := r.call(beta, "GET", "/v1/relay/messages?after=0", nil).wantStatus(200)
	var pg v1Page
	v1.decodeInto(&pg)
	testkit.Equal(t, "v1 items", len(pg.Items), 6)
	testkit.Equal(t, "v1 cursor", pg.Cursor, 7)
	for i, w := range want {
		testkit.Equal(t, "v1 bytes", string(pg.Items[i].Envelope), string(w))
	}
	small := r.call(beta, "GET", "/v2/relay/items?after=6", nil)
	testkit.Equal(t, "a small page's length", small.header.Get("Content-Length"), fmt.Sprint(len(small.body)))
	testkit.Equal(t, "small page has the receipt's bytes", strings.Contains(string(small.body), `"wire_b64":"`+base64.StdEncoding.EncodeToString(rw)+`"`), true)
}

func TestSenderList(t *testing.T) {
	r := newRig(t)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	put := func(list []byte, sig string) *reply {
		return r.call(beta, "POST", "/v2/relay/senders", m{"list": json.RawMessage(list), "sig": sig})
	}
	made := func(by *wiretest.Host, keys int, iat time.Time) *reply {
		list := make([]wire.PublicKey, keys)
		for i := range list {
			list[i] = wire.PublicKey{1, byte(i), byte(i >> 8)}
		}
		return put(wire.MakeSenderList(by.Key, list, iat))
	}
	made(beta, 1, r.Clock.Now().Add(6*time.Minute)).wantStatus(400, "BAD_LIST")
	made(beta, 1025, r.Clock.Now()).wantStatus(400, "BAD_LIST")
	made(alpha, 1, r.Clock.Now()).wantStatus(400, "BAD_LIST") // another host's list
	list, _ := wire.MakeSenderList(beta.Key, nil, r.Clock.Now())
	put(list, alpha.Key.Sign(list)).wantStatus(401, "BAD_SIGNATURE")
	made(beta, 1024, r.Clock.Now()).wantStatus(200)
	made(beta, 2, r.Clock.Now()).wantStatus(409, "NOT_NEWER")
	made(beta, 2, r.Clock.Now().Add(-time.Second)).wantStatus(409, "NOT_NEWER")
	made(beta, 2, r.Clock.Now().Add(time.Second)).wantStatus(200)
}

func TestInfoWithABadSignature(t *testing.T) {
	r := newRig(t)
	alpha := r.enrol("alpha")
	for name, spoil := range map[string]func(h map[string][]string){
		"signature": func(h map[string][]string) { h["X-Mbx-Sig"] = []string{"x"} },
		"time":      func(h map[string][]string) { h["X-Mbx-Ts"] = []string{"1"} },
		"key":       func(h map[string][]string) { h["X-Mbx-Key"] = []string{wire.PublicKey{9}.String()} },
		"twice":     func(h map[string][]string) { h["X-Mbx-Sig"] = append(h["X-Mbx-Sig"], h["X-Mbx-Sig"]...) },
		"no sig":    func(h map[string][]string) { delete(h, "X-Mbx-Sig") },
	} {
		q := r.request(alpha, "GET", "/v2/relay/info", nil)
		spoil(q.Header)
		if _, has := r.do(q).wantStatus(200).json()["you"]; has {
			t.Errorf("%s: got a `you` field; want none", name)
		}
	}
	// A body that the signature does not cover makes the request count as unsigned.
	q := r.request(alpha, "GET", "/v2/relay/info", nil)
	q.Body, q.ContentLength = r.request(nil, "GET", "/", strings.Repeat("x", 100)).Body, 100
	if _, has := r.do(q).wantStatus(200).json()["you"]; has {
		t.Error("unsigned body: got a `you` field; want none")
	}
}

func TestInfo(t *testing.T) {
	r := newRig(t)
	alpha := r.enrol("alpha")
	info := r.call(nil, "GET", "/v2/relay/info", nil).wantStatus(200).json()
	testkit.Equal(t, "v", info["v"].(float64), 2)
	testkit.Equal(t, "version", info["version"].(string), "test")
	got := info["limits"].(m)
	want := m{"max_wait_s": 25.0}
	l := relay.DefaultLimits()
	for _, f := range relay.LimitFields(&l) {
		if f.Served {
			want[f.Name] = float64(*f.Value)
		}
	}
	testkit.Equal(t, "limits", fmt.Sprint(got), fmt.Sprint(want))

	you := func() string {
		return string(testkit.Must(json.Marshal(r.call(alpha, "GET", "/v2/relay/info", nil).json()["you"].(m)["enc_ad"])))
	}
	testkit.Equal(t, "no ad", you(), `null`)
	sig := alpha.Key.Sign(wire.EncKeyV1Payload("alpha", alpha.Enc.Public()))
	r.call(alpha, "POST", "/v1/relay/enc-key", m{"enc_pub": alpha.Enc.Public(), "sig": sig}).wantStatus(200)
	enc := alpha.Enc.Public()
	testkit.Equal(t, "v1 alone", you(), fmt.Sprintf(`{"enc_pub":null,"exp":null,"v1":"%s"}`, enc))
	exp := r.Clock.Now().Add(wire.EncAdLifetime)
	ad, adSig := wire.MakeEncAd(alpha.Key, "alpha", enc, r.Clock.Now(), exp)
	r.call(alpha, "POST", "/v2/relay/enc-key", m{"ad": json.RawMessage(ad), "sig": adSig}).wantStatus(200)
	testkit.Equal(t, "both", you(), fmt.Sprintf(`{"enc_pub":"%s","exp":"%s","v1":"%s"}`, enc, wire.FormatTime(exp), enc))
}

func TestEncKey(t *testing.T) {
	r := newRig(t)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	enc := beta.Enc.Public()
	ad, sig := wire.MakeEncAd(beta.Key, "beta", enc, r.Clock.Now(), r.Clock.Now().Add(time.Hour))
	r.call(beta, "POST", "/v2/relay/enc-key", m{"ad": json.RawMessage(ad), "sig": alpha.Key.Sign(ad)}).wantStatus(400, "BAD_AD")
	r.call(beta, "POST", "/v2/relay/enc-key", m{"ad": json.RawMessage(ad)}).wantStatus(400, "BAD_AD")
	r.call(beta, "POST", "/v2/relay/enc-key", m{"ad": json.RawMessage(ad), "sig": sig}).wantStatus(200).wantBody(`{"ok":true}`)
	get := "/v2/relay/enc-key?host=beta"
	r.call(alpha, "GET", get, nil).wantStatus(200).wantBody(`{"host":"beta","host_pubkey":"%s","enc_pub":"%s","ad":%s,"ad_sig":"%s"}`, beta.Pub(), enc, ad, sig)
	r.call(alpha, "GET", get+"&host=beta", nil).wantStatus(400, "BAD_QUERY")

	other := wiretest.NewHost("x").Enc.Public()
	r.call(beta, "POST", "/v1/relay/enc-key", m{"enc_pub": other, "sig": sig}).wantStatus(401, "BAD_SIGNATURE")
	v1Sig := beta.Key.Sign(wire.EncKeyV1Payload("beta", other))
	r.call(beta, "POST", "/v1/relay/enc-key", m{"enc_pub": other, "sig": v1Sig}).wantStatus(200)
	r.call(alpha, "GET", get, nil).wantStatus(200).wantBody(`{"host":"beta","host_pubkey":"%s","enc_pub":"%s","sig":"%s","ad":%s,"ad_sig":"%s"}`, beta.Pub(), other, v1Sig, ad, sig)
	r.Clock.Advance(time.Hour)
	r.call(alpha, "GET", get, nil).wantStatus(200).wantBody(`{"host":"beta","host_pubkey":"%s","enc_pub":"%s","sig":"%s"}`, beta.Pub(), other, v1Sig)
}
