package client

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/internal/progress"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// These fuzz targets parse arbitrary bytes as a response. A parser must not panic, and must
// return either ErrBadResponse or a valid result for strict JSON.

func seeds(f *testing.F, docs ...string) {
	for _, d := range append(docs, "", "null", "[]", "{}", `{"error":"no","code":"X"}`, "<html>", strings.Repeat("[", 100), `{"a":1,"a":1}`) {
		f.Add([]byte(d))
	}
}

// checkParsed reports whether a parser accepted doc. It checks that any error is a printable
// ErrBadResponse, and that an accepted document is strict JSON.
func checkParsed(t *testing.T, doc []byte, err error) bool {
	t.Helper()
	if err != nil {
		if s := err.Error(); !errors.Is(err, ErrBadResponse) || s != printable(s) {
			t.Fatalf("got the error %q; want ErrBadResponse", s)
		}
		return false
	}
	if err := wire.CheckJSON(doc); err != nil {
		t.Fatalf("took a document that is not strict JSON: %v", err)
	}
	return true
}

func FuzzParseInfo(f *testing.F) {
	ad := `{"enc_pub":"` + testKey.Public().String() + `","exp":"2026-10-02T12:34:56.789Z","v1":null}`
	seeds(f, string(infoWith(`{"max_batch":200,"max_wait_s":25}`, "")), string(infoWith(`{}`,
		`,"you":{"host":"alpha","pubkey":"`+testKey.Public().String()+`","head_seq":7,"acked_through":1,"enc_ad":`+ad+`}`)))
	me := &Caller{Host: "alpha", Key: testKey}
	f.Fuzz(func(t *testing.T, doc []byte) {
		in, err := parseInfo(doc, me)
		if !checkParsed(t, doc, err) {
			return
		}
		l := in.Limits
		if l.MaxItemBytes < 1 || l.MaxBatch < 1 || l.MaxBatch > 10_000 || l.MaxPull < 1 || l.MaxPull > 10_000 ||
			l.MaxPullBytes < 1 || l.RetentionDays < 0 || l.MaxWaitS < 0 || l.MaxWaitS > 25 {
			t.Errorf("limits out of bounds: %+v", l)
		}
		if !isLabel(&in.Epoch) || in.Version != printable(in.Version) || in.You != nil && in.You.Key != testKey.Public() {
			t.Errorf("took %+v", in)
		}
	})
}

func FuzzParseChallenge(f *testing.F) {
	seeds(f, `{"challenge":"abc"}`)
	f.Fuzz(func(t *testing.T, doc []byte) {
		s, err := parseChallenge(doc)
		if checkParsed(t, doc, err) && !isLabel(&s) {
			t.Errorf("took %q", s)
		}
	})
}

func FuzzParseOK(f *testing.F) {
	seeds(f, `{"ok":true}`, `{"ok":false}`)
	f.Fuzz(func(t *testing.T, doc []byte) {
		if checkParsed(t, doc, parseOK(doc)) && !bytes.Contains(doc, []byte("true")) {
			t.Errorf("took %q", doc)
		}
	})
}

func FuzzParseMoved(f *testing.F) {
	seeds(f, `{"moved":7}`)
	f.Fuzz(func(t *testing.T, doc []byte) {
		n, err := parseMoved(doc)
		if checkParsed(t, doc, err) && !validCounts(&n) {
			t.Errorf("took %d", n)
		}
	})
}

func FuzzParseResults(f *testing.F) {
	seeds(f, `{"results":[{"item_id":"a","status":"accepted","targets":[{"host_pubkey":"k","seq":1}],"accept":{"v":1},"sig":"s"},{"item_id":"b","status":"rejected:rate","targets":[]}]}`)
	items := []Item{{ID: "a"}, {ID: "b"}}
	f.Fuzz(func(t *testing.T, doc []byte) {
		res, err := parseResults(doc, items)
		if !checkParsed(t, doc, err) {
			return
		}
		if len(res) != len(items) {
			t.Fatalf("got %d results; want %d", len(res), len(items))
		}
		for i, r := range res {
			if r.ItemID != items[i].ID && (r.ItemID != "" || r.Status != "" || r.Accept != nil || r.Sig != "") {
				t.Errorf("result %d: got %+v", i, r)
			}
			if r.Accept != nil && !bytes.Contains(doc, r.Accept) {
				t.Errorf("accept %d is not as received: %s", i, r.Accept)
			}
		}
	})
}

func FuzzParsePage(f *testing.F) {
	seeds(f, `{"epoch":"e","head_seq":2,"items":[{"seq":1,"kind":"envelope","item_id":"a","sender_pubkey":"k","wire_b64":"eA=="},{"seq":2,"kind":"receipt","item_id":"b","sender_pubkey":"k","wire_b64":"\/=\n"}],"last_seq":2,"more":true}`,
		`{"epoch":"e","head_seq":0,"items":[],"last_seq":0,"more":false}`,
		`{"epoch":"e","head_seq":0,"items":[],"last_seq":0,"more":false,"jobs_tag":"3w5e11264sgsf"}`,
		`{"epoch":"e","head_seq":0,"items":[],"last_seq":0,"more":false,"jobs_tag":[1]}`,
		`{"epoch":"e","head_seq":0,"items":[],"last_seq":0,"more":false,"jobs_tag":"\u001b`+strings.Repeat("x", 5000)+`"}`)
	f.Fuzz(func(t *testing.T, doc []byte) {
		p, err := parsePage(doc, 3)
		if !checkParsed(t, doc, err) {
			return
		}
		if len(p.Items) > 3 || !isLabel(&p.Epoch) || !validCounts(&p.HeadSeq, &p.LastSeq) {
			t.Errorf("took %+v", p)
		}
		if p.JobsTag != "" && !isLabel(&p.JobsTag) { // the next poll has it in its URL
			t.Errorf("took the tag %q", p.JobsTag)
		}
		for _, it := range p.Items {
			if it.WireOK != (len(it.Wire) > 0) || it.WireOK && it.Raw != nil || len(it.Raw) > maxRaw || !validCounts(&it.Seq) {
				t.Errorf("took %+v", it)
			}
			if b, err := wire.DecodeBase64(string(it.Raw)); err == nil && len(b) > 0 {
				t.Errorf("refused %q", it.Raw)
			}
		}
	})
}

func FuzzParseAcked(f *testing.F) {
	seeds(f, `{"acked_through":1,"deleted":2,"head_seq":3}`)
	f.Fuzz(func(t *testing.T, doc []byte) {
		a, err := parseAcked(doc)
		if checkParsed(t, doc, err) && !validCounts(&a.AckedThrough, &a.Deleted, &a.HeadSeq) {
			t.Errorf("took %+v", a)
		}
	})
}

func FuzzParseEncKey(f *testing.F) {
	seeds(f, `{"host":"a","host_pubkey":"k","enc_pub":"e","sig":"s","ad":{"v":2, "x":[1e0]},"ad_sig":"t"}`, `{"host":"a","host_pubkey":"k","enc_pub":"e","ad":null}`)
	f.Fuzz(func(t *testing.T, doc []byte) {
		k, err := parseEncKey(doc)
		if checkParsed(t, doc, err) && k.Ad != nil && !bytes.Contains(doc, k.Ad) {
			t.Errorf("the ad is not as received: %s", k.Ad)
		}
	})
}

func FuzzParseStored(f *testing.F) {
	seeds(f, `{"stored":1}`, `{"stored":0,"error":"recipient host ambiguous"}`)
	f.Fuzz(func(t *testing.T, doc []byte) {
		n, reason, err := parseStored(doc, 2)
		if checkParsed(t, doc, err) && (n < 0 || n > 2 || reason != printable(reason)) {
			t.Errorf("took %d %q", n, reason)
		}
	})
}

// A v1 page may hold an envelope that is not strict JSON.
func FuzzParseV1Page(f *testing.F) {
	seeds(f, `{"items":[{"seq":1,"envelope":{"v":3,"x":[1e0]},"from":"alpha"}],"cursor":1}`, `{"items":[{"seq":1,"envelope":{"x":1,"x":"\ud800"},"from":"a"}],"cursor":1}`)
	f.Fuzz(func(t *testing.T, doc []byte) {
		items, cursor, err := parseV1Page(doc)
		if err != nil {
			checkParsed(t, doc, err)
			return
		}
		if !validCounts(&cursor) {
			t.Errorf("took the cursor %d", cursor)
		}
		for _, it := range items {
			if !validCounts(&it.Seq) || len(it.Envelope) == 0 || !bytes.Contains(doc, it.Envelope) {
				t.Errorf("took %+v", it)
			}
		}
	})
}

func FuzzRefused(f *testing.F) {
	seeds(f, `{"error":"the epoch has changed","code":"EPOCH","epoch":"e","head_seq":7}`, `{"error":"repeats the-secret-of-ours","code":"THE_SECRET_OF_OURS"}`)
	q := request{operation: "x", secret: []byte(`{"token":"the-secret-of-ours"}`)}
	f.Fuzz(func(t *testing.T, doc []byte) {
		var e *StatusError
		if err := q.statusError(response{status: 409, body: doc}); !errors.As(err, &e) || e.Status != 409 {
			t.Fatalf("got %v; want a StatusError", err)
		}
		for _, s := range []string{e.Reason, e.Code, e.Epoch} {
			if s != printable(s) || strings.Contains(s, "the-secret-of-ours") {
				t.Errorf("took %+v", e)
			}
		}
		if e.Head < 0 || e.Head > maxInteger {
			t.Errorf("took the head %d", e.Head)
		}
	})
}

func FuzzParseURL(f *testing.F) {
	for _, s := range []string{"https://relay.example.com/", "http://[::1]:7374", "http://a:b@c", "http://a/b%20c/d/", "http://[fe80::1%25en0]"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		u, err := ParseURL(s)
		if err != nil {
			return
		}
		if again, err := ParseURL(u); again != u || err != nil {
			t.Errorf("%q gave %q, which gives %q, %v", s, u, again, err)
		}
	})
}

func FuzzParseRotations(f *testing.F) {
	seeds(f, `{"rotations":[{"rec":{}}],"more":true}`, `{"rotations":[],"more":true}`,
		`{"rotations":[`+strings.Repeat("0,", maxChain)+`0],"more":false}`)
	f.Fuzz(func(t *testing.T, doc []byte) {
		l, err := parseLookup(doc)
		records, more := l.Records, l.More
		if checkParsed(t, doc, err) && (len(records) > maxChain || more && len(records) == 0) {
			t.Errorf("accepted %d records with more = %v", len(records), more)
		}
	})
}

// The reader must report each line feed up to the limit, and leave every other byte for the page.
func FuzzSkipKeepAlives(f *testing.F) {
	for _, body := range []string{"", "\n", "{}", "\n\n{}\n", "\r\n{}", "\n\n\n\n{}"} {
		f.Add([]byte(body), uint8(3))
	}
	f.Fuzz(func(t *testing.T, body []byte, limit uint8) {
		ctx, watchdog := progress.Watch(t.Context(), testkit.Timeout, 0)
		defer watchdog.Stop()
		reports := map[bool]int{}
		call := request{operation: "pull", keepAlives: int(limit), onData: func(keepAlive bool) error {
			reports[keepAlive]++
			return nil
		}}
		res := &http.Response{Body: io.NopCloser(bytes.NewReader(body))}
		err := call.skipKeepAlives(ctx, res, watchdog)
		skipped := min(len(body)-len(bytes.TrimLeft(body, "\n")), int(limit))
		testkit.Equal(t, "keep-alives", reports[true], skipped)
		if skipped == len(body) && skipped < int(limit) {
			testkit.ErrorIs(t, "a body without a page", err, ErrUnreachable)
			return
		}
		testkit.NoError(t, err)
		testkit.Equal(t, "reports of the page", reports[false], 1)
		testkit.Equal(t, "the page", string(testkit.Must(io.ReadAll(res.Body))), string(body[skipped:]))
	})
}
