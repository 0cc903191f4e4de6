package load_test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// tamperProxy is a proxy that modifies a real relay's responses. It has the relay's key, so it can
// sign them again.
type tamperProxy struct {
	to       string
	key      wire.PrivateKey // the relay's key
	tamper   tamperFunc
	mu       sync.Mutex
	modified int // number of responses modified
	pushes   int // number of pushes
}

// exchange is a request and its response, which a test may modify.
type exchange struct {
	l      *tamperProxy
	r      *http.Request
	path   string
	status int
	header http.Header    // of the response
	doc    map[string]any // nil if the body is not a JSON object
	raw    []byte         // replaces doc if not nil
	length int            // overrides Content-Length if not 0
	cut    bool           // close the connection without a response
	hold   bool           // send no response, and wait until the client leaves
}

// tamperFunc may modify a response, and reports whether it did.
type tamperFunc func(x *exchange) bool

// once applies f until it has modified one response.
func once(f tamperFunc) tamperFunc {
	return func(x *exchange) bool { return x.l.modified == 0 && f(x) }
}

// onePage is once for a function that modifies pages. It withholds long polls, because the
// load cancels them after its last push and might never see the modified one. The items
// arrive in the pulls that follow.
func onePage(f tamperFunc) tamperFunc {
	return func(x *exchange) bool {
		x.hold = x.path == pull && x.r.URL.Query().Has("wait")
		return !x.hold && once(f)(x)
	}
}

// upstream connects proxies to the relay. A reused connection could be closing, which would
// add a retry to the report.
var upstream = &http.Transport{DisableKeepAlives: true}

// newTamperProxy starts a proxy in front of r that applies f, and returns its URL.
func newTamperProxy(t *testing.T, r *rig, f tamperFunc) string {
	s := httptest.NewServer(&tamperProxy{to: r.url, key: r.Key, tamper: f})
	t.Cleanup(s.Close)
	return s.URL
}

func (l *tamperProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	fwd, _ := http.NewRequestWithContext(r.Context(), r.Method, l.to+r.URL.RequestURI(), bytes.NewReader(body))
	fwd.Header = r.Header.Clone()
	resp, err := upstream.RoundTrip(fwd)
	if err != nil {
		panic(http.ErrAbortHandler) // the client cancelled its poll
	}
	defer resp.Body.Close()
	raw, _ := io.ReadAll(resp.Body)
	x := &exchange{l: l, r: r, path: r.Method + " " + r.URL.Path, status: resp.StatusCode, header: w.Header()}
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	_ = d.Decode(&x.doc)
	l.mu.Lock()
	if x.path == push {
		l.pushes++
	}
	published := l.tamper(x)
	if published {
		l.modified++
	}
	l.mu.Unlock()
	switch {
	case x.hold:
		<-r.Context().Done()
		panic(http.ErrAbortHandler)
	case x.cut:
		panic(http.ErrAbortHandler)
	case x.raw != nil:
		raw = x.raw
	case published && x.doc != nil:
		raw = testkit.Must(json.Marshal(x.doc))
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(cmp.Or(x.length, len(raw))))
	w.WriteHeader(x.status)
	_, _ = w.Write(raw)
}

const (
	push = "POST /v2/relay/items"
	pull = "GET /v2/relay/items"
	ack  = "POST /v2/relay/ack"
	info = "GET /v2/relay/info"
)

// result modifies the first result of a push.
func result(f func(x *exchange, res map[string]any)) tamperFunc {
	return func(x *exchange) bool {
		list, _ := x.doc["results"].([]any)
		if x.path != push || len(list) == 0 {
			return false
		}
		f(x, list[0].(map[string]any))
		return true
	}
}

// accept modifies the first accept of a push, and signs it with the relay's key.
func accept(f func(a *wire.Accept)) tamperFunc {
	return result(func(x *exchange, res map[string]any) {
		var a wire.Accept
		if err := json.Unmarshal(testkit.Must(json.Marshal(res["accept"])), &a); err != nil {
			panic(err)
		}
		f(&a)
		canonical, sig := wire.SignAccept(x.l.key, a)
		res["accept"], res["sig"] = json.RawMessage(canonical), sig
	})
}

// page modifies the items of a page that is not empty.
func page(f func(x *exchange, items []any) []any) tamperFunc {
	return func(x *exchange) bool {
		list, _ := x.doc["items"].([]any)
		if x.path != pull || len(list) == 0 {
			return false
		}
		x.doc["items"] = f(x, list)
		return true
	}
}

// first modifies the first item of a page.
func first(f func(it map[string]any)) tamperFunc {
	return page(func(_ *exchange, items []any) []any {
		f(items[0].(map[string]any))
		return items
	})
}

// replaceResponse replaces the response for one route.
func replaceResponse(path string, status int, doc string) tamperFunc {
	return func(x *exchange) bool {
		if x.path != path {
			return false
		}
		x.status, x.raw = status, []byte(doc)
		return true
	}
}

// huge announces a Content-Length above the client's limit.
func huge(path string) tamperFunc {
	return func(x *exchange) bool {
		if x.path == path {
			x.length = 1 << 30
		}
		return x.path == path
	}
}

func cut(path string) tamperFunc {
	return func(x *exchange) bool { x.cut = x.path == path; return x.cut }
}

// moment is a timeout that expires at once.
const moment = time.Nanosecond
