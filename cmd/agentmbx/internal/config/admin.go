package config

import (
	"net"
	"net/netip"
	"strconv"

	"github.com/agentmbx/agentmbx/admin/api"
)

// AdminSettings open the operator's desk over TCP. Off by default.
type AdminSettings struct {
	// Listen is the address of the desk, host:port; "" for none.
	// MBX_ADMIN_LISTEN; file admin.listen.
	Listen string

	// Token and ReadOnlyToken are the SHA-256 of the tokens that open all of the
	// desk, and what only reads. MBX_ADMIN_TOKEN_SHA256,
	// MBX_ADMIN_READONLY_TOKEN_SHA256; file admin.token_sha256,
	// admin.readonly_token_sha256.
	Token, ReadOnlyToken api.TokenHash

	// TLSCert and TLSKey are PEM files, needed for an address that other machines
	// reach. MBX_ADMIN_TLS_CERT, MBX_ADMIN_TLS_KEY; file admin.tls_cert,
	// admin.tls_key.
	TLSCert, TLSKey string
}

// Idle names what is set and has no effect while there is no address to listen on.
func (a *AdminSettings) Idle() (names []string) {
	for _, st := range []struct {
		name string
		set  bool
	}{
		{"MBX_ADMIN_TOKEN_SHA256", a.Token != api.TokenHash{}},
		{"MBX_ADMIN_READONLY_TOKEN_SHA256", a.ReadOnlyToken != api.TokenHash{}},
		{"MBX_ADMIN_TLS_CERT", a.TLSCert != ""},
		{"MBX_ADMIN_TLS_KEY", a.TLSKey != ""},
	} {
		if st.set {
			names = append(names, st.name)
		}
	}
	return names
}

func adminSettings(a *AdminSettings) []setting {
	const wantHash = "the SHA-256 of a token, 64 hexadecimal digits (see agentmbx relay admin token)"
	return []setting{
		{Key: "admin.listen", Env: []string{"MBX_ADMIN_LISTEN"}, doc: "address of the operator's desk over TCP", want: "host:port, or off", set: setListen(&a.Listen)},
		{Key: "admin.token_sha256", Env: []string{"MBX_ADMIN_TOKEN_SHA256"}, doc: "token that opens all of the desk", want: wantHash, secret: true, set: setTokenHash(&a.Token)},
		{Key: "admin.readonly_token_sha256", Env: []string{"MBX_ADMIN_READONLY_TOKEN_SHA256"}, doc: "token that only reads there", want: wantHash, secret: true, set: setTokenHash(&a.ReadOnlyToken)},
		{Key: "admin.tls_cert", Env: []string{"MBX_ADMIN_TLS_CERT"}, doc: "PEM certificate of the desk, read again when it changes; without one it listens on loopback only", want: "a file", set: SetDir(&a.TLSCert)},
		{Key: "admin.tls_key", Env: []string{"MBX_ADMIN_TLS_KEY"}, doc: "PEM key for it", want: "a file", set: SetDir(&a.TLSKey)},
	}
}

func setListen(to *string) func(string) error {
	return func(v string) error {
		if v == "off" {
			*to = ""
			return nil
		}
		host, port, err := net.SplitHostPort(v)
		if err != nil {
			return err
		}
		if _, err := netip.ParseAddr(host); err != nil && !hostName.MatchString(host) {
			return errValue
		}
		if _, err := strconv.ParseUint(port, 10, 16); err != nil {
			return err
		}
		*to = v
		return nil
	}
}

func setTokenHash(to *api.TokenHash) func(string) error {
	return func(v string) (err error) {
		*to, err = api.ParseTokenHash(v)
		return err
	}
}
