// Package proxytest runs a forward proxy for tests.
package proxytest

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
)

// The credentials that a Proxy requires.
const (
	User     = "operator"
	Password = "proxy-secret"
)

// Proxy serves HTTP requests, CONNECT and SOCKS5 on one loopback port. It sends every host
// name to the same port of 127.0.0.1, so tests can use names that only the proxy can reach.
type Proxy struct {
	Addr string

	mu    sync.Mutex
	hosts []string
}

// Start runs a proxy until the test ends.
func Start(t testing.TB) *Proxy {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{Addr: l.Addr().String()}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			t.Cleanup(func() { conn.Close() })
			go p.serve(conn)
		}
	})
	t.Cleanup(func() {
		l.Close()
		running.Wait()
	})
	return p
}

// URL returns the proxy's URL for a scheme, with the given password.
func (p *Proxy) URL(scheme, password string) string {
	return fmt.Sprintf("%s://%s:%s@%s", scheme, User, password, p.Addr)
}

// Saw reports whether a client asked for host. A SOCKS5 client names it only after it logs in.
func (p *Proxy) Saw(host string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Contains(p.hosts, host)
}

func (p *Proxy) record(host string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hosts = append(p.hosts, host)
}

func (p *Proxy) serve(client net.Conn) {
	defer client.Close()
	r := bufio.NewReader(client)
	handshake := p.http
	if first, err := r.Peek(1); err == nil && first[0] == socksVersion {
		handshake = p.socks
	}
	server := handshake(r, client)
	if server == nil {
		return
	}
	go func() {
		io.Copy(server, r)
		server.Close()
	}()
	io.Copy(client, server)
}

// http reads one request and returns the connection to its destination, or nil.
func (p *Proxy) http(r *bufio.Reader, client io.Writer) net.Conn {
	req, err := http.ReadRequest(r)
	if err != nil {
		return nil
	}
	p.record(req.URL.Hostname())
	refuse := func(status int) net.Conn {
		io.Copy(io.Discard, req.Body)
		(&http.Response{StatusCode: status, ProtoMajor: 1, ProtoMinor: 1, Close: true}).Write(client)
		return nil
	}
	login := http.Request{Header: http.Header{"Authorization": req.Header["Proxy-Authorization"]}}
	if user, password, _ := login.BasicAuth(); user != User || password != Password {
		return refuse(http.StatusProxyAuthRequired)
	}
	server, err := net.Dial("tcp", "127.0.0.1:"+req.URL.Port())
	if err != nil {
		return refuse(http.StatusBadGateway)
	}
	if req.Method == http.MethodConnect {
		io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
	} else {
		req.Close = true
		req.Write(server)
	}
	return server
}

const socksVersion = 5

// socks is like http for SOCKS5 (RFC 1928) with a password (RFC 1929) and a host name.
func (p *Proxy) socks(r *bufio.Reader, client io.Writer) net.Conn {
	read := func(n byte) []byte {
		b := make([]byte, n)
		io.ReadFull(r, b)
		return b
	}
	// field skips n bytes and reads a string that begins with its length.
	field := func(n byte) string { return string(read(read(n + 1)[n])) }
	field(1) // the offered methods
	client.Write([]byte{socksVersion, 2})
	if user, password := field(1), field(0); user != User || password != Password {
		client.Write([]byte{1, 1})
		return nil
	}
	client.Write([]byte{1, 0})
	p.record(field(4))
	server, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", binary.BigEndian.Uint16(read(2))))
	if err != nil {
		return nil
	}
	client.Write([]byte{socksVersion, 0, 0, 1, 0, 0, 0, 0, 0, 0})
	return server
}
