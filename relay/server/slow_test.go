package server_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/internal/slowlink"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// sharedLink is half the rate of a 256 kbit/s link, in bytes per second.
const sharedLink = 16_000

// slowRig serves over a slow link. The rig's own calls bypass the link.
func slowRig(t *testing.T, rate, buffer int, change ...func(*setup)) (*rig, *http.Transport) {
	link := slowlink.New(rate, buffer)
	r := startRig(t, append(change, noRates, func(s *setup) {
		s.Listener = func(l net.Listener) net.Listener { l.Close(); return link }
	})...)
	r.direct = true
	return r, &http.Transport{DialContext: link.Dial, DisableKeepAlives: true}
}

// outcome returns the status of a request, or "cut" for a broken response.
func outcome(transport *http.Transport, q *http.Request) string {
	res, err := transport.RoundTrip(q)
	if err != nil {
		return err.Error()
	}
	defer res.Body.Close()
	if _, err := io.Copy(io.Discard, res.Body); err != nil {
		return "cut"
	}
	return fmt.Sprint(res.StatusCode)
}

//test:slow
func TestFullBatchAndPageOverSlowLink(t *testing.T) {
	t.Parallel()
	for _, buffer := range []int{16 << 10, 3 << 20} {
		synctest.Test(t, func(t *testing.T) {
			r, transport := slowRig(t, sharedLink, buffer)
			alpha, beta := r.enrol("alpha"), r.enrol("beta")
			relayClient := testkit.Must(client.New(r.url, client.Options{Now: r.Clock.Now, Transport: transport}))
			fill(r, alpha, beta, 21)
			page := testkit.Must(relayClient.Pull(context.Background(), client.Caller{Host: beta.Name, Key: beta.Key}, client.PageQuery{Limit: 500, MaxBytes: 8 << 20}))
			testkit.Equal(t, "items and more", fmt.Sprint(len(page.Items), page.More), "20 true")
			testkit.Equal(t, "v1 pull", outcome(transport, r.request(beta, "GET", "/v1/relay/messages?after=0", nil)), "200")

			var batch []client.Item
			for _, it := range page.Items[:15] {
				batch = append(batch, client.Item{Kind: it.Kind, ID: it.ID, Target: beta.Pub(), Wire: it.Wire})
			}
			// The signed timestamp expires during the upload.
			time.AfterFunc(time.Minute, func() { r.Clock.Advance(time.Hour) })
			results := testkit.Must(relayClient.Push(context.Background(), client.Caller{Host: alpha.Name, Key: alpha.Key}, batch))
			testkit.Equal(t, "last result", results[14].Status, "duplicate")
		})
	}
}

func TestTricklingClientIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, transport := slowRig(t, 4000, 4000)
		alpha, beta := r.enrol("alpha"), r.enrol("beta")
		fill(r, alpha, beta, 5)
		testkit.Equal(t, "push", outcome(transport, r.request(alpha, "POST", "/v2/relay/items", padded(1<<20))), "408")
		testkit.Equal(t, "pull", outcome(transport, r.request(beta, "GET", fullPage, nil)), "cut")
	})
}

func TestSlowClientsLeaveMemoryForOthers(t *testing.T) {
	for _, tc := range []struct {
		method string
		body   []byte
		want   string
	}{
		{"POST", padded(1 << 20), "map[200:2 408:2]"},
		{"GET", nil, "map[200:2 cut:2]"},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, transport := slowRig(t, 9000, 9000, limits(func(l *relay.Limits) { l.BodyBytesInFlight = 5 << 20 }))
			alpha, beta := r.enrol("alpha"), r.enrol("beta")
			fill(r, alpha, beta, 3)
			for range 2 { // the second round fails if the first leaked memory
				outcomes := make(chan string, 4)
				for range 4 {
					go func() { outcomes <- outcome(transport, r.request(beta, tc.method, fullPage, tc.body)) }()
					time.Sleep(time.Second)
				}
				time.Sleep(90 * time.Second)
				r.call(beta, tc.method, fullPage, tc.body).wantStatus(200)
				got := map[string]int{}
				for range 4 {
					got[<-outcomes]++
				}
				testkit.Equal(t, tc.method, fmt.Sprint(got), tc.want)
			}
		})
	}
}
