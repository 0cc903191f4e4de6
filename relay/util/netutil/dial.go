package netutil

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"golang.org/x/net/proxy"
)

// LookupHost is like net.Resolver.LookupHost, for clients that resolve a name before they
// call Dial. If ALL_PROXY is set, it returns the name itself: Dial matches it against
// NO_PROXY, and then the proxy or Dial resolves it.
func LookupHost(ctx context.Context, host string) ([]string, error) {
	if getenv("ALL_PROXY") != "" {
		return []string{host}, nil
	}
	return net.DefaultResolver.LookupHost(ctx, host)
}

func tunnelProxy(address string) (*url.URL, error) {
	return proxyFor("ALL_PROXY", &url.URL{Scheme: "https", Host: address})
}

// Dial is like net.Dialer.DialContext, but makes TCP connections through ALL_PROXY.
// It is for protocols other than HTTP.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	if network != "tcp" || getenv("ALL_PROXY") == "" {
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	via, err := tunnelProxy(address)
	if err != nil {
		return nil, err
	}
	conn, err := dialVia(ctx, via, address)
	if err != nil {
		return nil, err
	}
	return namedConn{conn, address}, nil
}

// namedConn reports the dialed address as its remote address, not the proxy or a resolved
// IP. The PostgreSQL driver dials that address again to cancel a query.
type namedConn struct {
	net.Conn
	address string
}

func (c namedConn) RemoteAddr() net.Addr { return tcpAddr(c.address) }

type tcpAddr string

func (tcpAddr) Network() string  { return "tcp" }
func (a tcpAddr) String() string { return string(a) }

func dialVia(ctx context.Context, via *url.URL, address string) (net.Conn, error) {
	if via == nil {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	switch via.Scheme {
	case "http":
		return tunnel(ctx, new(net.Dialer), via, "80", address)
	case "https":
		return tunnel(ctx, new(tls.Dialer), via, "443", address)
	}
	socks, err := proxy.FromURL(via, proxy.Direct)
	if err != nil {
		return nil, err
	}
	return socks.(proxy.ContextDialer).DialContext(ctx, "tcp", address)
}

// tunnel connects to address with an HTTP CONNECT request.
func tunnel(ctx context.Context, dialer proxy.ContextDialer, via *url.URL, defaultPort, address string) (net.Conn, error) {
	conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(via.Hostname(), cmp.Or(via.Port(), defaultPort)))
	if err != nil {
		return nil, &net.OpError{Op: "proxyconnect", Net: "tcp", Err: err}
	}
	stop := context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })
	err = connect(conn, via.User, address)
	if !stop() {
		err = &net.OpError{Op: "proxyconnect", Net: "tcp", Err: ctx.Err()}
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

func connect(conn net.Conn, user *url.Userinfo, address string) error {
	req := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: address}, Host: address, Header: http.Header{}}
	if user != nil {
		password, _ := user.Password()
		req.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
	}
	if req.Write(conn) != nil {
		return errNoTunnel
	}
	res, err := http.ReadResponse(bufio.NewReader(io.LimitReader(byteReader{conn}, MaxHeaderBytes)), req)
	if err != nil {
		return errNoTunnel
	}
	return checkTunnel(res)
}

// byteReader reads one byte at a time, so that a buffer does not consume what follows the
// proxy's response, such as an SMTP greeting.
type byteReader struct{ r io.Reader }

func (b byteReader) Read(p []byte) (int, error) { return b.r.Read(p[:min(len(p), 1)]) }
