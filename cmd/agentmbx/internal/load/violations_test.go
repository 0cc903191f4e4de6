package load_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The report names each kind of protocol violation.
func TestProtocolViolations(t *testing.T) {
	r := newRig(t)
	stranger := testkit.Must(wire.GenerateKey())
	dropped := ""
	tests := []struct {
		name    string
		quick   bool
		lie     tamperFunc
		change  func(c *load.Config)
		verdict string
		fault   string // a fault that the report must list
		line    string // text that the headline must contain
		check   func(t *testing.T, p load.Report)
	}{
		{name: "truth", quick: true, verdict: load.VerdictOK, lie: func(*exchange) bool { return false }},
		{name: "accept signed by a stranger", quick: true, verdict: load.VerdictFaulty, fault: load.FaultForged,
			lie: once(result(func(_ *exchange, res map[string]any) { res["sig"] = stranger.Sign([]byte("x")) }))},
		{name: "no signature", verdict: load.VerdictFaulty, fault: load.FaultForged,
			lie: once(result(func(_ *exchange, res map[string]any) { delete(res, "sig") }))},
		{name: "no accept", verdict: load.VerdictFaulty, fault: load.FaultForged,
			lie: once(result(func(_ *exchange, res map[string]any) { delete(res, "accept") }))},
		{name: "accept of another epoch", verdict: load.VerdictFaulty, fault: load.FaultAccept, lie: once(accept(func(a *wire.Accept) { a.Epoch = "another" }))},
		{name: "accept of another item", verdict: load.VerdictFaulty, fault: load.FaultAccept, lie: once(accept(func(a *wire.Accept) { a.ItemID = "another" }))},
		{name: "accept of another sender", verdict: load.VerdictFaulty, fault: load.FaultAccept, lie: once(accept(func(a *wire.Accept) { a.SenderPubkey = stranger.Public() }))},
		{name: "accept for another target", verdict: load.VerdictFaulty, fault: load.FaultAccept, lie: once(accept(func(a *wire.Accept) { a.Targets[0].HostPubkey = stranger.Public() }))},
		{name: "accept of other bytes", quick: true, verdict: load.VerdictFaulty, fault: load.FaultAccept,
			lie: once(accept(func(a *wire.Accept) { a.Targets[0].WireHash = strings.Repeat("0", 64) }))},
		{name: "accept of two targets", verdict: load.VerdictFaulty, fault: load.FaultAccept, lie: once(accept(func(a *wire.Accept) { a.Targets = append(a.Targets, a.Targets[0]) }))},
		{name: "accept with another seq", verdict: load.VerdictFaulty, fault: load.FaultSeqDiffers, lie: once(accept(func(a *wire.Accept) { a.Targets[0].Seq-- }))},
		{name: "accepts whose seq goes back", verdict: load.VerdictFaulty, fault: load.FaultAcceptOrder, lie: accept(func(a *wire.Accept) { a.Targets[0].Seq = 1 })},
		{name: "duplicate of what was sent once", verdict: load.VerdictFaulty, fault: load.FaultFalseDuplicate,
			lie: once(result(func(_ *exchange, res map[string]any) { res["status"] = "duplicate" }))},
		{name: "no result", verdict: load.VerdictFaulty, fault: load.FaultNoResult, lie: once(replaceResponse(push, 200, `{"results":[]}`))},
		{name: "status of its own", verdict: load.VerdictFaulty, fault: load.FaultNoResult,
			lie: once(result(func(_ *exchange, res map[string]any) { res["status"] = "perhaps" }))},
		{name: "refused and delivered", verdict: load.VerdictFaulty, fault: load.FaultRefused,
			lie: once(result(func(_ *exchange, res map[string]any) { res["status"] = "rejected:conflict" })),
			check: func(t *testing.T, p load.Report) {
				testkit.Equal(t, "refused", p.RefusedItems["conflict"], 1)
			}},
		{name: "item dropped", quick: true, verdict: load.VerdictFaulty, fault: load.FaultLost, lie: page(func(_ *exchange, items []any) []any {
			if dropped == "" {
				dropped = items[0].(map[string]any)["item_id"].(string)
			}
			kept := []any{}
			for _, it := range items {
				if it.(map[string]any)["item_id"] != dropped {
					kept = append(kept, it)
				}
			}
			return kept
		}), check: func(t *testing.T, p load.Report) {
			testkit.Equal(t, "lost", p.Totals.Lost, 1)
			testkit.Equal(t, "pulled", p.Totals.Pulled, 11)
		}},
		{name: "item doubled", quick: true, verdict: load.VerdictFaulty, fault: load.FaultDuplicated,
			lie:   onePage(page(func(_ *exchange, items []any) []any { return append(items, items[0]) })),
			check: func(t *testing.T, p load.Report) { testkit.Equal(t, "duplicated", p.Totals.Duplicated, 1) }},
		{name: "bytes changed", quick: true, verdict: load.VerdictFaulty, fault: load.FaultChanged, lie: onePage(first(func(it map[string]any) { it["wire_b64"] = "QUJD" }))},
		{name: "no base64", verdict: load.VerdictFaulty, fault: load.FaultChanged, lie: onePage(first(func(it map[string]any) { it["wire_b64"] = "!" }))},
		{name: "another kind", verdict: load.VerdictFaulty, fault: load.FaultChanged, lie: onePage(first(func(it map[string]any) { it["kind"] = "receipt" }))},
		{name: "another sender", verdict: load.VerdictFaulty, fault: load.FaultSender, lie: onePage(first(func(it map[string]any) { it["sender_pubkey"] = stranger.Public().String() }))},
		{name: "item nobody sent", verdict: load.VerdictFaulty, fault: load.FaultForeign, lie: onePage(first(func(it map[string]any) { it["item_id"] = wire.NewID(time.Now()) }))},
		{name: "seq goes back", verdict: load.VerdictFaulty, fault: load.FaultSeqBack, lie: onePage(first(func(it map[string]any) { it["seq"] = json.Number("0") }))},
		{name: "ack of another seq", verdict: load.VerdictFaulty, fault: load.FaultAck, lie: once(replaceResponse(ack, 200, `{"acked_through":1,"deleted":1,"head_seq":1}`))},
		{name: "items served after their ack", verdict: load.VerdictFaulty, fault: load.FaultLeft, lie: func(x *exchange) bool {
			q := x.r.URL.Query()
			waiting, _ := x.doc["items"].([]any) // a slow target's first pull also starts at 0
			if x.path != pull || q.Get("after") != "0" || q.Has("wait") || len(waiting) > 0 {
				return false
			}
			x.doc["items"] = []any{map[string]any{"seq": 1, "kind": "envelope", "item_id": "x", "sender_pubkey": "x", "wire_b64": "QUJD"}}
			return true
		}},
		{name: "huge answer to a push, once", verdict: load.VerdictFaulty, fault: load.FaultBadResponse, lie: once(huge(push)),
			check: func(t *testing.T, p load.Report) { testkit.Equal(t, "duplicates", p.Totals.Duplicates, 1) }},
		{name: "huge pages", verdict: load.VerdictFaulty, fault: load.FaultBadResponse, line: "invalid responses", lie: huge(pull)},
		{name: "no JSON", quick: true, verdict: load.VerdictFaulty, fault: load.FaultBadResponse, lie: once(replaceResponse(push, 200, "<html>"))},
		{name: "answer lost", quick: true, verdict: load.VerdictOK, lie: once(cut(push)), check: func(t *testing.T, p load.Report) {
			testkit.Equal(t, "duplicates, retries", [2]int64{p.Totals.Duplicates, p.Totals.Retries}, [2]int64{1, 1})
			testkit.Equal(t, "calls without an answer", p.Outages.CallsLost, 1)
		}},
		{name: "answer of an ack lost", verdict: load.VerdictOK, lie: once(cut(ack))},
		{name: "page lost", verdict: load.VerdictOK, lie: onePage(func(x *exchange) bool {
			return page(func(_ *exchange, items []any) []any { return items })(x) && cut(pull)(x)
		})},
		{name: "unknown outcome", verdict: load.VerdictOK, lie: once(replaceResponse(push, 503, `{"error":"x","code":"UNKNOWN_OUTCOME"}`)),
			check: func(t *testing.T, p load.Report) {
				testkit.Equal(t, "refused", p.RefusedCalls["503 UNKNOWN_OUTCOME"], 1)
				testkit.Equal(t, "duplicates", p.Totals.Duplicates, 1)
			}},
		{name: "pushes never answered", verdict: load.VerdictStopped, line: "did not respond to a retried push", lie: cut(push),
			change: func(c *load.Config) { c.GiveUp = moment }},
		{name: "full for good", verdict: load.VerdictStopped, line: "STORE_FULL", lie: replaceResponse(push, 503, `{"error":"full","code":"STORE_FULL"}`),
			change: func(c *load.Config) { c.GiveUp = moment }},
		{name: "busy", quick: true, verdict: load.VerdictLimited, lie: once(replaceResponse(push, 503, `{"error":"busy","code":"BUSY"}`)),
			check: func(t *testing.T, p load.Report) {
				testkit.Equal(t, "limited", p.Limited[0].Variable, "MBX_RELAY_LIMIT_BODY_BYTES_IN_FLIGHT")
			}},
		{name: "overloaded", quick: true, verdict: load.VerdictOK, lie: once(func(x *exchange) bool {
			if x.path == push {
				x.header.Set("Retry-After", "1")
			}
			return replaceResponse(push, 503, `{"error":"overloaded","code":"BUSY"}`)(x)
		})},
		{name: "a proxy's rate", verdict: load.VerdictLimited, lie: once(replaceResponse(push, 429, `slow down`))},
		{name: "host not known any more", verdict: load.VerdictStopped, line: "rejected the push", lie: replaceResponse(push, 401, `{"error":"bad relay hop"}`)},
		{name: "new epoch", quick: true, verdict: load.VerdictStopped, line: "new epoch", lie: replaceResponse(pull, 409, `{"error":"x","epoch":"another"}`)},
		{name: "another key after an outage", quick: true, verdict: load.VerdictFaulty, fault: load.FaultKey, line: "different key", lie: func(x *exchange) bool {
			if x.path == info && x.l.pushes > 0 {
				x.doc["relay_pubkey"] = stranger.Public().String()
				return true
			}
			return cut(push)(x)
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			storetest.SkipUnlessQuick(t, tt.quick)
			t.Parallel()
			c := small(newTamperProxy(t, r, tt.lie), 12)
			if tt.change != nil {
				tt.change(&c)
			}
			p, err := load.Run(t.Context(), c)
			if err != nil {
				t.Fatal(err)
			}
			named := tt.fault == ""
			for _, f := range p.Faults {
				named = named || f.Name == tt.fault && f.Count > 0 && f.Text != "" && len(f.Examples) > 0
			}
			if p.Verdict != tt.verdict || !named || !strings.Contains(p.Headline, tt.line) {
				t.Errorf("got %s %q, faults %+v; want %s with %q and %q", p.Verdict, p.Headline, p.Faults, tt.verdict, tt.fault, tt.line)
			}
			if tt.check != nil {
				tt.check(t, p)
			}
		})
	}
}
