package host

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// meteredLink passes the daemons' requests to the relay, and counts them.
type meteredLink struct {
	relay *testRelay

	mu       sync.Mutex
	requests map[string]int // by method and path
	order    []string       // each request's host, method and path
	items    int
	cuts     []func() // each ends a request
	streams  int      // the requests for a streamed poll
	linkFaults
}

type linkFaults struct {
	frozen    bool          // no response arrives, or continues
	delay     time.Duration // of each response
	noTags    bool          // the relay responds as one before 0.10.0
	buffers   bool          // a response arrives only when it is complete
	cutAfter  time.Duration // the longest that a request may take, or 0
	dropAfter time.Duration // the time after which a response is dropped in silence, or 0
	startID   string        // if set, it replaces the relay's

	rejectsPolls bool // a long poll gets 400 at once

	// refuse, if set, may respond instead of the relay.
	refuse func(out http.ResponseWriter, route string) (refused bool)
}

var startMember = regexp.MustCompile(`"start_id":"[^"]*"`)

var tagMembers = regexp.MustCompile(`,"(info_tag|peers_tag|start_id|max_stream_s)":[^,}]+`)

func (l *meteredLink) RoundTrip(in *http.Request) (*http.Response, error) {
	var push struct{ Items []struct{} }
	if in.Body != nil {
		body := testkit.Must(io.ReadAll(in.Body))
		in.Body = io.NopCloser(bytes.NewReader(body))
		if err := json.Unmarshal(body, &push); err != nil {
			return nil, err
		}
	}
	route := in.Method + " " + in.URL.Path
	l.change(func() {
		l.requests[route]++
		l.order = append(l.order, in.Header.Get("X-Mbx-Host")+" "+route)
		l.items += len(push.Items)
		if in.URL.Query().Has("stream") {
			l.streams++
		}
	})
	faults := l.faults()
	if out := httptest.NewRecorder(); faults.refuse != nil && faults.refuse(out, route) {
		return out.Result(), nil
	}
	if faults.rejectsPolls && in.URL.Query().Has("wait") {
		return &http.Response{StatusCode: http.StatusBadRequest, Body: http.NoBody}, nil
	}
	l.relay.mu.Lock()
	handler := l.relay.handler
	l.relay.mu.Unlock()
	if handler == nil {
		return nil, errors.New("connection refused")
	}
	ctx, cut := context.WithCancel(in.Context())
	l.change(func() { l.cuts = append(l.cuts, cut) })
	if faults.cutAfter > 0 {
		time.AfterFunc(faults.cutAfter, cut)
	}
	began := time.Now()
	awaitPassage := func() error {
		now := l.faults()
		if dropped := now.dropAfter > 0 && time.Since(began) > now.dropAfter; dropped || now.frozen {
			<-in.Context().Done()
		}
		return in.Context().Err()
	}
	res := relaytest.ServeInMemory(handler, asServed(in.WithContext(ctx)))
	res.Body = linkBody{res.Body, awaitPassage, cut}
	err := errors.Join(backoff.Sleep(ctx, l.faults().delay), awaitPassage())
	faults = l.faults()
	replacesID := faults.startID != "" && route == infoRoute
	if whole := faults.buffers || faults.noTags || replacesID; whole && err == nil {
		var body []byte
		if body, err = io.ReadAll(res.Body); faults.noTags {
			body = tagMembers.ReplaceAll(body, nil)
		}
		if replacesID {
			body = startMember.ReplaceAll(body, []byte(`"start_id":"`+faults.startID+`"`))
		}
		res.Body.Close()
		res.Body = io.NopCloser(bytes.NewReader(body))
	}
	if err != nil {
		res.Body.Close()
		return nil, errors.Join(errors.New("connection reset"), in.Context().Err())
	}
	return res, nil
}

// linkBody is a response's body on its way through a link.
type linkBody struct {
	io.ReadCloser
	awaitPassage func() error // blocks until the request ends, if the link no longer passes its data
	cut          func()
}

func (b linkBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if ended := b.awaitPassage(); ended != nil {
		return 0, ended
	}
	if errors.Is(err, context.Canceled) {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

func (b linkBody) Close() error {
	b.cut()
	return b.ReadCloser.Close()
}

// cutRequests ends the requests that are in progress.
func (l *meteredLink) cutRequests() {
	l.change(func() {
		for _, cut := range l.cuts {
			cut()
		}
		l.cuts = nil
	})
}

func (l *meteredLink) change(fn func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fn()
}

func (l *meteredLink) faults() (f linkFaults) {
	l.change(func() { f = l.linkFaults })
	return f
}

// takeCounts returns what was sent since the last call.
func (l *meteredLink) takeCounts() (requests map[string]int, total, items int) {
	l.change(func() {
		requests, items = l.requests, l.items
		l.requests, l.items, l.streams, l.order = map[string]int{}, 0, 0, nil
	})
	for _, n := range requests {
		total += n
	}
	return requests, total, items
}
