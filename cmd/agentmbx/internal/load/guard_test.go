package load_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
)

// fakeResolver is a resolver that returns the next list of addresses for each lookup, and repeats
// the last.
type fakeResolver struct {
	results [][]string
	lookups atomic.Int64
}

func (n *fakeResolver) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	var list []netip.Addr
	for _, a := range n.results[min(int(n.lookups.Add(1)), len(n.results))-1] {
		list = append(list, netip.MustParseAddr(a))
	}
	return list, nil
}

// Without Config.Remote, no connection may leave this machine. Nothing listens on port 1,
// so an allowed URL yields NoRelayError.
func TestGuard(t *testing.T) {
	t.Parallel()
	const called, refused, flagName = "called", "refused", "asked wrongly"
	tests := []struct {
		url     string
		answers []string // the resolver's addresses
		want    string
	}{
		{"http://127.0.0.1:1", nil, called},
		{"http://127.8.8.8:1/", nil, called},
		{"http://[::1]:1", nil, called},
		{"http://[::ffff:127.0.0.1]:1", nil, called},
		{"http://localhost:1", []string{"::1", "127.0.0.1"}, called},
		{"http://relay.example:1", []string{"127.0.0.1"}, called},
		{"http://192.0.2.1:1", nil, refused},
		{"https://[2001:db8::1]", nil, refused},
		{"http://[::ffff:192.0.2.1]:1", nil, refused},
		{"http://0.0.0.0:1", nil, refused},
		{"http://localhost:1", []string{"192.0.2.1"}, refused},
		{"http://127.0.0.1.example:1", []string{"192.0.2.1"}, refused},
		{"https://relay.example", []string{"127.0.0.1", "192.0.2.1"}, refused},
		{"http://anna:hush@127.0.0.1:1", nil, flagName},
		{"http://127.0.0.1:1?token=hush", nil, flagName},
		{"http://127.0.0.1:1/#hush", nil, flagName},
		{"http://127.0.0.1:1/../hush", nil, flagName},
		{"http://127.0.0.1:hush", nil, flagName},
		{"http://ha ha/hush", nil, flagName},
		{"http://127.0.0.1\r\nhush", nil, flagName},
		{"ftp://127.0.0.1/hush", nil, flagName},
		{"hush", nil, flagName},
		{"", nil, flagName},
	}
	for _, tt := range tests {
		c := small(tt.url, 1)
		c.Resolver = &fakeResolver{results: [][]string{tt.answers}}
		_, err := load.Run(t.Context(), c)
		var none *load.NoRelayError
		var refusal *load.RefusedError
		var ask *load.ConfigError
		got := "neither"
		switch {
		case errors.As(err, &none):
			got = called
		case errors.As(err, &refusal):
			got = refused
		case errors.As(err, &ask):
			got = flagName
		}
		if got != tt.want || strings.Contains(err.Error(), "hush") {
			t.Errorf("%s at %v: got %s: %v; want %s, and nothing repeated", tt.url, tt.answers, got, err, tt.want)
		}
	}
}

// If the name starts to resolve to another machine, the load stops before it connects there.
func TestGuardRebinding(t *testing.T) {
	r := newRig(t)
	url := newTamperProxy(t, r, cut(push)) // every push needs a new connection
	for _, home := range []int{1, 2, 20} { // lookups that return loopback: the initial check, the first request, the first pushes
		n := &fakeResolver{}
		for range home {
			n.results = append(n.results, []string{"127.0.0.1"})
		}
		n.results = append(n.results, []string{"192.0.2.1"})
		c := small("http://relay.example"+url[strings.LastIndex(url, ":"):], 10)
		c.Resolver = n
		p, err := load.Run(t.Context(), c)
		var refusal *load.RefusedError
		if !errors.As(err, &refusal) && !strings.Contains(p.Headline, "another machine") {
			t.Errorf("after %d answers: got %v, %q; want it refused", home, err, p.Headline)
		}
	}
}

func TestGuardFollowsNoRedirect(t *testing.T) {
	t.Parallel()
	var called atomic.Bool
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { called.Store(true) }))
	defer other.Close()
	s := httptest.NewServer(http.RedirectHandler(other.URL+"/v2/relay/info", http.StatusTemporaryRedirect))
	defer s.Close()
	if _, err := load.Run(t.Context(), small(s.URL, 1)); err == nil || !strings.Contains(err.Error(), "redirect") || called.Load() {
		t.Errorf("got %v, followed %v; want an error that names the redirect", err, called.Load())
	}
}

// With Config.Remote any host name is allowed, and plain HTTP causes a warning.
func TestGuardRemote(t *testing.T) {
	r := newRig(t)
	c := small("http://relay.example"+r.addr[strings.LastIndex(r.addr, ":"):], 10)
	c.Remote, c.Resolver = true, &fakeResolver{results: [][]string{{"127.0.0.1"}}}
	var announced []string
	c.Say = func(s string) { announced = append(announced, s) }
	p, err := load.Run(t.Context(), c)
	if err != nil || p.Verdict != load.VerdictOK || !strings.Contains(announced[0], "not encrypted") {
		t.Errorf("got %v, %s, %q; want it driven, with a word on http", err, p.Verdict, announced)
	}
}
