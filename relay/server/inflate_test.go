package server_test

import (
	"cmp"
	"database/sql"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// rawJSON is text that appendTree copies without checking it.
type rawJSON string

func appendTree(b []byte, v any) []byte {
	switch v := v.(type) {
	case rawJSON:
		return append(b, v...)
	case m:
		b = append(b, '{')
		for i, k := range slices.Sorted(maps.Keys(v)) {
			b = appendTree(fmt.Appendf(b, "%.*s%q:", i, ",", k), v[k])
		}
		return append(b, '}')
	case []any:
		b = append(b, '[')
		for i, x := range v {
			b = appendTree(fmt.Appendf(b, "%.*s", i, ","), x)
		}
		return append(b, ']')
	}
	return append(b, testkit.Must(json.Marshal(v))...)
}

// inflatedValues returns values of about n bytes. The first is a plain string.
func inflatedValues(n int) []rawJSON {
	repeat := func(open, unit, end string) rawJSON { return rawJSON(open + strings.Repeat(unit, n/len(unit)) + end) }
	var keys []byte
	depth := 0
	for i := 0; len(keys) < n; i++ {
		if i%4000 == 0 {
			keys, depth = append(keys, '{'), depth+1
		} else {
			keys = append(keys, "0,"...)
		}
		keys = fmt.Appendf(keys, `"%05x":`, i)
	}
	return []rawJSON{
		repeat(`"`, "AAAA", `"`), repeat(`"AAA\/`, "AAAA", `"`), repeat(`"`, `\"`, `"`), repeat(`"`, "\x01", `"`), repeat(`"`, "\xff", `"`),
		repeat(`[`, `"",`, `""]`), repeat(`[`, `{},`, `{}]`), repeat(`[`, `1e20,`, `0]`), repeat(`[`, `1e999,`, `0]`),
		repeat(`1`, "0", ``), repeat(`3.`, "0", ``), repeat(``, "[", ``), repeat(`{"\n`, "k", `":0}`),
		repeat(strings.Repeat(`{"b":0,"a":`, 50)+`"`, "x", `"`+strings.Repeat("}", 50)),
		rawJSON(string(keys) + "0" + strings.Repeat("}", depth)),
	}
}

// withUnknownFields returns a copy of body with a field added to every object.
func withUnknownFields(body m) m {
	return jsonTree([]byte(strings.ReplaceAll(strings.ReplaceAll(string(encode(body)), `{"`, `{"unknown":0,"`), `{}`, `{"unknown":0}`)))
}

// storedBytes returns a function that measures all values in the store except mail, which
// has quotas.
func (r *rig) storedBytes() func() int {
	db := testkit.Must(sql.Open("sqlite", "file:"+filepath.Join(r.Dir, sqlite.FileName)+"?mode=ro"))
	r.t.Cleanup(func() { testkit.NoError(r.t, db.Close()) })
	var sum string
	testkit.NoError(r.t, db.QueryRow(`SELECT group_concat(format('(SELECT total(%s) FROM "%s")', sizes, name), '+') FROM (
		SELECT t.name, group_concat(format('ifnull(octet_length("%s"), 0)', c.name), '+') AS sizes
		FROM sqlite_schema t, pragma_table_info(t.name) c WHERE t.type = 'table' AND c.name <> 'wire' GROUP BY t.name)`).Scan(&sum))
	query := testkit.Must(db.Prepare("SELECT CAST(" + sum + " AS INTEGER)"))
	return func() (n int) {
		testkit.NoError(r.t, r.Relay.WriteHeartbeat(r.t.Context())) // saves the rejections
		testkit.NoError(r.t, query.QueryRow().Scan(&n))
		return n
	}
}

// allocated returns the bytes that f allocates. The test must not be parallel.
func allocated(f func()) int {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}

var inflateAll = flag.Bool("inflate-all", false, "try every inflated value in every field")

// Every field of every route is inflated in turn, with a long string and one other value.
//
//test:slow
func TestInflatedRequests(t *testing.T) {
	if testkit.RaceDetector {
		t.Skip("the race detector changes allocations")
	}
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // a collection empties the pool of body buffers
	for _, route := range server.Routes() {
		t.Run(route, func(t *testing.T) {
			r, h := startRig(t, noRates, hosted), wiretest.NewHost("alpha")
			r.direct = true
			samples := routeSamples(r, h)[route]
			if len(samples) == 0 {
				t.Fatal("add a valid request for this route to routeSamples")
			}
			method, path, _ := strings.Cut(route, " ")
			for _, s := range samples {
				inflation{r, s, h, method, path, r.storedBytes()}.run()
			}
		})
	}
}

type inflation struct {
	*rig
	sample
	from         *wiretest.Host
	method, path string
	stored       func() int
}

func (x inflation) run() {
	if p := x.check(x.query, nil, "").wantStatus(cmp.Or(x.status, 200)); strings.Contains(string(p.body), "rejected") {
		x.t.Fatalf("the sample is invalid: %s", p.body)
	}
	limit := cmp.Or(x.limit, 8<<10)
	if x.method == "POST" {
		x.body() // prepares the next request, for which a host that has left must enrol again
		x.call(x.from, x.method, x.path, padded(limit+1)).wantStatus(413, "TOO_LARGE")
		if x.call(x.from, x.method, x.path, padded(limit)).code() == "TOO_LARGE" {
			x.t.Errorf("a body of %d bytes is too large", limit)
		}
	}
	for param := range strings.SplitSeq(x.query, "&") {
		x.check(strings.Replace(x.query, param, param+strings.Repeat("1", 8<<10), 1), nil, "")
	}
	rnd := rand.New(rand.NewPCG(1, 2))
	all := inflatedValues(min(limit*3/4, 256<<10))
	for _, field := range slices.SortedFunc(slices.Values(fields(withUnknownFields(x.body()), nil)), slices.Compare) {
		values := all
		if !*inflateAll {
			values = []rawJSON{all[0], all[1+rnd.IntN(len(all)-1)]}
		}
		for _, v := range values {
			x.check(x.query, field, v)
		}
	}
}

// encodeWith returns a new body in which field, unless it is nil, has the given value.
func (x inflation) encodeWith(field []string, value rawJSON) []byte {
	body := jsonTree(encode(x.body()))
	if slices.Contains(field, "unknown") {
		body = withUnknownFields(body)
	}
	if field != nil {
		body = replace(body, field, value).(m)
	}
	if x.finish != nil {
		x.finish(body)
	}
	return appendTree(nil, body)
}

// check sends one request and checks what it costs.
func (x inflation) check(query string, field []string, value rawJSON) (p *reply) {
	atMost := func(what string, got, limit int) {
		if got > limit {
			x.t.Errorf("%v = %.20q: %s has %d bytes; want at most %d (status %d)", field, value, what, got, limit, p.status)
		}
	}
	// The least of several attempts leaves out the filling of pools and caches.
	var cost, budget int
	for range 20 {
		body := x.encodeWith(field, value)
		q, before := x.request(x.from, x.method, x.path+"?"+query, body), x.stored()
		x.logs.lines = nil
		cost = allocated(func() { p = x.do(q) })
		if p.status >= 500 {
			x.t.Errorf("%v = %.20q: got %d %s", field, value, p.status, p.body)
		}
		atMost("the response", len(p.body), cmp.Or(x.returns, 1<<10))
		atMost("the log", len(x.logs.text()), 1<<10)
		atMost("the store's growth", x.stored()-before, x.stores+3<<10)
		if x.limit == cap8 {
			x.call(x.from, "POST", "/v1/relay/ack", m{"cursor": 1e9}).wantStatus(200)
		}
		if budget = x.allocationBudget(body, field, value); cost <= budget {
			break
		}
	}
	atMost("the allocation", cost, budget)
	return p
}

// allocationBudget includes garbage, so it is more than a request holds at any time.
func (x inflation) allocationBudget(body []byte, field []string, value rawJSON) int {
	n := len(body)
	payload := min(wire.HopPayloadSize("", "", "", body), 2*n)
	names := 32 * strings.Count(string(value), ":") // 8 bytes each, in a slice that doubles
	switch {
	case x.limit < 1<<20: // records are canonicalised and then decoded
		n = 11*n + 64<<10
	case x.limit < cap8:
		n *= 3
	case slices.Contains(field[:max(len(field)-1, 0)], "wire_b64"): // one item at a time is unescaped
		n += len(value)
	}
	return payload + names + n + 128<<10
}
