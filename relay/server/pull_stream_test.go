package server_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/netutil/certtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func (r *rig) streamTarget(seconds int) string {
	return fmt.Sprintf("/v2/relay/items?wait=1&watch=info&stream=%d&info_tag=%s", seconds, r.call(nil, "GET", "/v2/relay/info", nil).json()["info_tag"])
}

// Every way to end a streamed poll, on every kind of connection, after its first keep-alive.
//
//test:slow gate
func TestStreamedPolls(t *testing.T) {
	for _, via := range []string{"parked", "parked with TLS", "in its handler"} {
		t.Run(via, func(t *testing.T) {
			files := certtest.New(t)
			r := newRig(t, noRates, func(s *setup) {
				if via == "in its handler" {
					s.Connections = 0
				} else if s.Connections = 4; via == "parked with TLS" {
					withTLS(files)(s)
				}
			})
			r.direct = true
			sender := r.enrol("sender")
			type stream struct {
				*rawClient
				end string
			}
			var streams []stream
			for _, end := range []string{"mail", "large page", "spurious wake-up", "revocation", "disconnect", "shutdown"} {
				for _, version := range []string{"HTTP/1.1", "HTTP/1.0", "HTTP/1.0\r\nConnection: keep-alive", "HTTP/1.1\r\nConnection: close"} {
					c := &rawClient{host: r.enrol(fmt.Sprint("host-", len(streams))), Conn: r.dial(), closes: version != "HTTP/1.1"}
					if via == "parked with TLS" {
						c.Conn = tls.Client(c.Conn, &tls.Config{RootCAs: files.Pool(t), ServerName: "127.0.0.1"})
					}
					c.reader = bufio.NewReader(c)
					testkit.Must(io.WriteString(c, strings.Replace(r.rawHead(c.host, "GET", r.streamTarget(240), nil), "HTTP/1.1", version, 1)))
					streams = append(streams, stream{c, end})
				}
			}
			var responses []*http.Response
			for _, s := range streams {
				res := testkit.Must(http.ReadResponse(s.reader, nil))
				testkit.Equal(t, "status and headers", fmt.Sprint(res.StatusCode, res.Header["X-Accel-Buffering"], res.Header["Cache-Control"], res.Close),
					fmt.Sprint("200 [no] [no-store] ", s.closes))
				readKeepAlive(t, res)
				responses = append(responses, res)
			}
			for i, s := range streams {
				res, items, next := responses[i], 1, 200
				switch s.end {
				case "spurious wake-up":
					peer := r.enrol("peer")
					list, sig := wire.MakeSenderList(s.host.Key, []wire.PublicKey{sender.Pub(), peer.Pub()}, r.Clock.Now())
					testkit.NoError(t, r.Relay.PutSenders(t.Context(), relaytest.Caller(s.host), list, sig))
					testkit.Must(r.Relay.RevokeHost(t.Context(), peer.Pub(), relay.Action{Actor: "test"}))
					readKeepAlive(t, res)
					fallthrough
				case "mail":
					r.mustPush(sender, mail(sender, s.host))
				case "large page":
					fill(r, sender, s.host, 1)
				case "revocation":
					testkit.Must(r.Relay.RevokeHost(t.Context(), s.host.Pub(), relay.Action{Actor: "test"}))
					items, next = 0, 401
				case "disconnect":
					s.Close()
					r.wantLongPolls(len(streams) - i - 1)
					continue
				case "shutdown":
					r.serving.BeginStop()
					items, s.closes = 0, true
				}
				p := &reply{t, s.end, res.StatusCode, res.Header, testkit.Must(io.ReadAll(res.Body))}
				testkit.Equal(t, s.end+": items", len(p.page().Items), items)
				testkit.Equal(t, s.end+": has a tag", p.json()["info_tag"] != nil, next == 200)
				if !s.closes {
					testkit.Must(io.WriteString(s, r.rawHead(s.host, "GET", "/v2/relay/items?after=1000", nil)))
					p, _ = r.rawReply(s.rawClient)
					p.wantStatus(next)
				}
				s.Close()
			}
		})
	}
}

func readKeepAlive(t *testing.T, res *http.Response) {
	t.Helper()
	var b [1]byte
	testkit.Must(io.ReadFull(res.Body, b[:]))
	testkit.Equal(t, "keep-alive", string(b[:]), "\n")
}

//test:slow
func TestStreamedPollEndsInTime(t *testing.T) {
	for _, c := range []struct {
		name       string
		limits     func(*relay.Limits)
		query      string
		seconds    int
		keepAlives int
	}{
		{"as requested", func(*relay.Limits) {}, "", 3, 2},
		{"max_stream_s", func(l *relay.Limits) { l.MaxStreamS = 2 }, "", 240, 1},
		{"lowered max_wait_s", func(l *relay.Limits) { l.MaxWaitS = 24 }, "", 240, 0},
		{"outdated info_tag", func(*relay.Limits) {}, "x", 240, 0},
		{"outdated peers_tag", func(*relay.Limits) {}, "&peers_tag=x", 240, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t, limits(c.limits))
			p := r.call(r.enrol("alpha"), "GET", r.streamTarget(c.seconds)+c.query, nil).wantStatus(200)
			testkit.Equal(t, "items", len(p.page().Items), 0)
			// A slow machine may skip a keep-alive.
			if got := strings.Count(string(p.body), "\n"); got > c.keepAlives || got == 0 && c.keepAlives > 1 {
				t.Errorf("got %d keep-alives; want %d", got, c.keepAlives)
			}
		})
	}
}

// startStreams starts a parked streamed poll and one that waits in its handler, and waits for their first keep-alives.
func (r *rig) startStreams(from *wiretest.Host) (polls []*http.Response) {
	parking := func(ctx context.Context, l net.Listener) error { return r.server.ServeLimited(ctx, l, 4) }
	for _, serve := range []func(context.Context, net.Listener) error{parking, r.server.Serve} {
		r.addr = relaytest.Serve(r.t, relaytest.AnyPort, serve).Addr
		conn := r.dial()
		testkit.Must(io.WriteString(conn, r.rawHead(from, "GET", r.streamTarget(240), nil)))
		polls = append(polls, testkit.Must(http.ReadResponse(bufio.NewReader(conn), nil)))
	}
	return polls
}

//test:slow
func TestStreamedPollEndsInADatabaseOutage(t *testing.T) {
	t.Parallel()
	database := postgrestest.Start(t)
	_, url, err := database.OwnedDatabase(t.Context())
	testkit.NoError(t, err)
	r := newReplicaRig(t)
	r.startOn(pgtest.Open(t, postgres.Options{URL: url, Key: r.Key.Public()}))
	polls := r.startStreams(r.enrol("alpha"))
	database.Stop(t)
	for _, res := range polls {
		p := &reply{t, "poll", res.StatusCode, res.Header, testkit.Must(io.ReadAll(res.Body))}
		testkit.Equal(t, "items", len(p.page().Items), 0)
		testkit.Equal(t, "has a tag", p.json()["info_tag"] != nil, false)
	}
	testkit.Equal(t, "log lines", len(r.logs.find(map[string]string{"msg": "requests are failing with 503"})), 1)
}
