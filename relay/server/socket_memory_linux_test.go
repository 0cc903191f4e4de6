package server_test

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/util/netutil/certtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// socketQueues returns how many bytes the kernel holds for the server's connections, including
// closed ones. It leaves out sockets with a few bytes, and counts the others.
func (r *rig) socketQueues() (sockets, unsent, unread int) {
	local := fmt.Sprintf("0100007F:%04X", netip.MustParseAddrPort(r.addr).Port())
	seen := map[string]bool{} // the file can list a socket twice while others change
	for line := range strings.Lines(string(testkit.Must(os.ReadFile("/proc/net/tcp")))) {
		fields := strings.Fields(line)
		if fields[1] != local || seen[fields[2]] {
			continue
		}
		seen[fields[2]] = true
		var out, in int
		testkit.Must(fmt.Sscanf(fields[4], "%x:%x", &out, &in))
		if out+in > 8<<10 {
			sockets, unsent, unread = sockets+1, unsent+out, unread+in
		}
	}
	return sockets, unsent, unread
}

// dialSlowReader connects with a receive buffer that is too small for a page.
func (r *rig) dialSlowReader() net.Conn {
	dialer := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) {
			testkit.Must(0, syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 4096))
		})
	}}
	c := testkit.Must(dialer.Dial("tcp", r.addr))
	r.t.Cleanup(func() { c.Close() })
	testkit.NoError(r.t, c.SetDeadline(time.Now().Add(testkit.Timeout)))
	return c
}

// A container counts socket buffers, also those of parked and closed connections.
//
//test:slow
func TestUnreadResponsesStayWithinTheConnectionLimit(t *testing.T) {
	const limit, clients = 4, 10
	for name, tc := range map[string]struct {
		size        int
		header      []string
		poll, isTLS bool
	}{
		"large page":           {size: 150 << 10},
		"large page, TLS":      {size: 150 << 10, isTLS: true},
		"small page and close": {size: 2 << 10, header: []string{"Connection: close"}},
		"small page and poll":  {size: 2 << 10, poll: true},
	} {
		t.Run(name, func(t *testing.T) {
			files := certtest.New(t)
			r := newRig(t, noRates, connections(limit), times(server.Timeouts{Header: time.Hour}), func(s *setup) {
				if tc.isTLS {
					withTLS(files)(s)
				}
			})
			r.direct = true
			sender := r.enrol("sender")
			for i := range clients {
				host := r.enrol(fmt.Sprint("host-", i))
				for range 4 {
					id, w := sender.Envelope(host, "hello", strings.Repeat("x", tc.size))
					r.mustPush(sender, item("envelope", id, w, host))
				}
				request := r.rawHead(host, "GET", fullPage, nil, tc.header...)
				if tc.poll {
					request += r.rawHead(host, "GET", "/v2/relay/items?after=4&wait=20", nil)
				}
				// The full server may close a connection whose handshake a slow machine delays.
				testkit.WaitUntil(t, "the response begins", func() bool {
					c := r.dialSlowReader()
					if tc.isTLS {
						c = tls.Client(c, &tls.Config{RootCAs: files.Pool(t), ServerName: "127.0.0.1"})
					}
					_, err := io.WriteString(c, request)
					if err == nil {
						_, err = c.Read(make([]byte, 1))
					}
					if err != nil && !tc.isTLS {
						t.Fatal(err)
					}
					return err == nil
				})
			}
			sockets, unsent, _ := r.socketQueues()
			if sockets == 0 || sockets > limit || unsent > sockets*netutil.SocketMemory {
				t.Errorf("%d sockets hold %d bytes; want 1 to %d sockets with at most %d each", sockets, unsent, limit, netutil.SocketMemory)
			}
		})
	}
}

func TestSlowReaderGetsTheEndOfItsLastResponse(t *testing.T) {
	r := newRig(t)
	alpha := r.enrol("alpha")
	id, w := alpha.Envelope(alpha, "hello", strings.Repeat("x", 10<<10))
	r.mustPush(alpha, item("envelope", id, w, alpha))
	c := r.dialSlowReader()
	testkit.Must(io.WriteString(c, r.rawHead(alpha, "GET", fullPage, nil, "Connection: close")))
	testkit.WaitUntil(t, "the handler has ended", func() bool {
		return len(r.logs.find(map[string]string{"msg": "request", "method": "GET", "path": "/v2/relay/items"})) == 1
	})
	client := &rawClient{host: alpha, reader: bufio.NewReader(c)}
	p, _ := r.rawReply(client)
	testkit.Equal(t, "items", len(p.page().Items), 1)
	testkit.Equal(t, "bytes after the response", len(testkit.Must(io.ReadAll(client.reader))), 0)
}

// The kernel would enlarge the receive buffer during fast uploads, and later fill it.
func TestUnreadUploadStaysWithinItsBuffer(t *testing.T) {
	r := newRig(t, noRates, times(server.Timeouts{Header: time.Hour}))
	alpha := r.enrol("alpha")
	fill(r, alpha, alpha, 8)
	c := r.dial()
	body, client := padded(4<<20), &rawClient{host: alpha, reader: bufio.NewReader(c)}
	upload := r.rawHead(alpha, "POST", "/v2/relay/items", body, fmt.Sprint("Content-Length: ", len(body))) + string(body)
	testkit.Must(io.WriteString(c, upload))
	r.rawReply(client)

	// The server reads no more while it cannot send the page.
	testkit.Must(io.WriteString(c, r.rawHead(alpha, "GET", fullPage, nil)))
	uploads := []byte(strings.Repeat(upload, 4))
	testkit.Must(c.Write(uploads[:32<<10]))
	testkit.NoError(t, c.SetWriteDeadline(time.Now().Add(500*time.Millisecond)))
	if _, err := c.Write(uploads[32<<10:]); !os.IsTimeout(err) {
		t.Fatalf("got %v; want the upload to block", err)
	}
	if _, _, unread := r.socketQueues(); unread == 0 || unread > netutil.SocketMemory {
		t.Errorf("the socket holds %d unread bytes; want 1 to %d", unread, netutil.SocketMemory)
	}
}

// BenchmarkFullPage shows whether the small send buffer slows a client on loopback, such as a proxy.
func BenchmarkFullPage(b *testing.B) {
	r := newRig(b, noRates)
	alpha := r.enrol("alpha")
	fill(r, alpha, alpha, 10)
	for b.Loop() {
		b.SetBytes(int64(len(r.call(alpha, "GET", fullPage, nil).wantStatus(200).body)))
	}
}
