package host

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority/jwks"
	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// hosted is a world whose relay requires account tokens. The relay runs its real checks
// against the keys of a test issuer.
type hosted struct {
	*world
	issuer *jwkstest.Issuer
	key    jwkstest.Key
	given  int
}

func newHosted(t testing.TB) *hosted {
	w := &hosted{world: newWorld(t), key: jwkstest.NewKey("EdDSA", "key-1")}
	w.issuer = jwkstest.NewIssuer(t, w.key)
	w.relay.Stop()
	w.relay.authority = func() relay.EnrolmentAuthority {
		return testkit.Must(jwks.New(context.Background(), jwks.Options{
			Issuer: w.issuer.URL, Audience: w.relay.url, URL: w.issuer.URL + jwkstest.JWKSPath, Store: w.relay.Store, Now: w.clock.Now,
		}))
	}
	w.relay.Start()
	return w
}

// member is a host that has a cloud key and reads its tokens from a file.
type member struct {
	*testHost
	hosted *hosted
	cloud  wire.PrivateKey
}

func (w *hosted) member(name string) *member {
	w.t.Helper()
	m := &member{testHost: w.host(name), hosted: w, cloud: testkit.Must(wire.GenerateKey())}
	testkit.NoError(w.t, homefile.Write(filepath.Join(m.opts.Home, account.KeyFile), wire.FormatKeyFile(m.cloud)))
	m.opts.TokenFile = filepath.Join(w.t.TempDir(), "token")
	m.reopen()
	m.relay.tokens.waitLonger()
	m.issueToken(nil)
	return m
}

// issueToken writes a new ten-minute token to the token file. The claims in change override
// the defaults.
func (m *member) issueToken(change jwkstest.JSON) {
	m.w.t.Helper()
	m.hosted.given++
	claims := jwkstest.Host{Key: m.self.Keyring().Key, Cloud: m.cloud}.Claims(m.hosted.issuer.URL, m.hosted.relay.url, m.w.clock.Now())
	claims["client_id"], claims["sub"], claims["jti"] = "client-"+m.Name(), m.Name(), fmt.Sprint("token-", m.hosted.given)
	maps.Copy(claims, change)
	m.writeToken(m.hosted.key.Sign(nil, claims))
}

func (m *member) writeToken(token string) {
	m.w.t.Helper()
	testkit.NoError(m.w.t, os.WriteFile(m.opts.TokenFile, []byte(token+"\n"), 0o600))
}

// sessionRow returns the session that the host has stored for its relay.
func (m *member) sessionRow() (r hostdb.Session) {
	m.w.t.Helper()
	testkit.NoError(m.w.t, m.db.Read(context.Background(), func(t *hostdb.Tx) (err error) {
		r, err = hostdb.LoadSession(t, m.relayURL())
		return err
	}))
	return r
}
