package api

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// inProcessClient returns a client that calls s through the handler, without a listener.
func inProcessClient(s admin.API) *Client {
	h := newHandler(s, slog.New(slog.DiscardHandler), defaultTimeouts)
	c := At("nowhere")
	c.http.Transport = roundTripper(func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w.Result(), nil
	})
	return c
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func isRead(call string) bool {
	_, ok := reflect.TypeFor[admin.APIReader]().MethodByName(call)
	return ok
}

// eachCall calls every method of s with every argument field set. It leaves out the two that stream a file.
func eachCall(t *testing.T, s admin.API, check func(call string, args []any, response any, err error)) {
	t.Helper()
	for method := range reflect.TypeFor[admin.API]().Methods() {
		if method.Name == "DownloadBackup" || method.Name == "WriteUpload" {
			continue
		}
		m := reflect.ValueOf(s).MethodByName(method.Name)
		in := []reflect.Value{reflect.ValueOf(t.Context())}
		args := []any(nil)
		for j := 1; j < m.Type().NumIn(); j++ {
			v := filled(m.Type().In(j))
			in, args = append(in, v), append(args, v.Interface())
		}
		out := m.Call(in)
		err, _ := out[1].Interface().(error)
		check(method.Name, args, out[0].Interface(), err)
	}
}

func TestEveryCallRoundTrips(t *testing.T) {
	t.Parallel()
	f := &fake{}
	eachCall(t, inProcessClient(f), func(call string, args []any, response any, err error) {
		got, gotArgs := f.lastCall()
		if err != nil || got != call || !reflect.DeepEqual(gotArgs, args) {
			t.Errorf("%s: got %v, asked %s with %+v; want %+v", call, err, got, gotArgs, args)
		}
		if want := filled(reflect.TypeOf(response)).Interface(); !reflect.DeepEqual(response, want) {
			t.Errorf("%s: got %+v; want %+v", call, response, want)
		}
	})
}

// An error keeps its text and its kind across the API.
func TestErrorsRoundTrip(t *testing.T) {
	t.Parallel()
	for _, kind := range []error{errkind.ErrBadRequest, errkind.ErrRefused, errkind.ErrNotFound, errkind.ErrUnhealthy, errors.New("a failure")} {
		f := &fake{}
		f.failWith(fmt.Errorf("%w: because", kind))
		eachCall(t, inProcessClient(f), func(call string, _ []any, response any, err error) {
			if err == nil || err.Error() != kind.Error()+": because" || admin.Kind(err) != admin.Kind(kind) {
				t.Errorf("%s: got %v of kind %q; want %v", call, err, admin.Kind(err), kind)
			}
			if !reflect.ValueOf(response).IsZero() {
				t.Errorf("%s: got %+v beside an error; want nothing", call, response)
			}
		})
	}
}

// Every call has its own route, with the HTTP method that its access requires.
func TestRoutesFollowAccess(t *testing.T) {
	t.Parallel()
	c := inProcessClient(&fake{})
	server, requested := c.http.Transport, ""
	c.http.Transport = roundTripper(func(r *http.Request) (*http.Response, error) {
		requested = r.Method + " " + r.URL.Path
		return server.RoundTrip(r)
	})
	calls := 0
	eachCall(t, c, func(call string, _ []any, _ any, _ error) {
		calls++
		if rt := endpoints[requested]; rt == nil || rt.callName() != call || strings.HasPrefix(requested, "GET ") != isRead(call) {
			t.Errorf("%s: got %s; want its own route, and a GET only for a read", call, requested)
		}
	})
	if calls != len(endpoints) {
		t.Errorf("got %d routes; want one for each of the %d calls", len(endpoints), calls)
	}
}

func TestReadOnlyServiceOverHTTP(t *testing.T) {
	t.Parallel()
	f := &fake{}
	eachCall(t, inProcessClient(admin.ReadOnly(f)), func(call string, _ []any, _ any, err error) {
		got, _ := f.lastCall()
		if writes := !isRead(call); writes && (!errors.Is(err, errkind.ErrRefused) || got != "") || !writes && err != nil {
			t.Errorf("%s: got %v and %q of the service; want reads only", call, err, got)
		}
	})
}

// An action with relay.MaxItems items and the longest IDs fits the body limit.
func TestLargestItemActionFits(t *testing.T) {
	t.Parallel()
	f := &fake{}
	a := admin.ItemAction{Action: admin.Action{Actor: strings.Repeat("\x01", 200), Reason: strings.Repeat("<", 1000)}}
	id := strings.Repeat("\x01", wire.MaxItemID)
	for i := range relay.MaxItems {
		a.Items = append(a.Items, relay.ItemRef{Target: wire.PublicKey{1}, Seq: 1<<62 + int64(i), ID: id})
	}
	if _, err := inProcessClient(f).Hold(t.Context(), a); err != nil {
		t.Fatalf("Hold: got %v; want nil", err)
	}
	if _, args := f.lastCall(); !reflect.DeepEqual(args, []any{a}) {
		t.Error("the items did not arrive as they were")
	}
	a.Items = append(a.Items, a.Items...)
	a.Items = append(a.Items, a.Items...)
	if _, err := inProcessClient(f).Hold(t.Context(), a); !errors.Is(err, errkind.ErrBadRequest) {
		t.Errorf("four times as many: got %v; want a bad request", err)
	}
}

func TestPanicReturnsAnError(t *testing.T) {
	t.Parallel()
	c := inProcessClient(&panics{})
	if _, err := c.Status(t.Context()); err == nil || !strings.Contains(err.Error(), "see the relay's log") {
		t.Errorf("got %v; want an error that refers to the relay's log", err)
	}
}

type panics struct{ admin.API }

func TestTooLongAFilter(t *testing.T) {
	t.Parallel()
	f := &fake{}
	if _, err := inProcessClient(f).Queues(t.Context(), admin.QueueFilter{Text: strings.Repeat("x", maxQuery)}); !errors.Is(err, errkind.ErrBadRequest) {
		t.Errorf("got %v; want a bad request", err)
	}
}
