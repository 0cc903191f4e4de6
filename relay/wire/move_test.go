package wire_test

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestMoveIsBoundToItsKeyAndNonce(t *testing.T) {
	relay, other := wiretest.NewHost("relay"), wiretest.NewHost("other")
	announcement := wire.Move{URL: "https://new.example", At: time.UnixMilli(1e12).UTC()}
	proof := announcement
	proof.Nonce = "n1"
	for name, c := range map[string]struct {
		raw   []byte
		nonce string
		want  error
	}{
		"announcement":          {announcement.Sign(relay.Key), "", nil},
		"proof":                 {proof.Sign(relay.Key), "n1", nil},
		"announcement as proof": {announcement.Sign(relay.Key), "n1", wire.ErrMalformed},
		"proof as announcement": {proof.Sign(relay.Key), "", wire.ErrMalformed},
		"replayed proof":        {proof.Sign(relay.Key), "n2", wire.ErrMalformed},
		"another key":           {announcement.Sign(other.Key), "", wire.ErrBadSignature},
		"another URL":           {bytes.Replace(announcement.Sign(relay.Key), []byte("new."), []byte("bad."), 1), "", wire.ErrBadSignature},
		"no record":             {[]byte(`{"sig":""}`), "", wire.ErrMalformed},
		"nothing":               {nil, "", wire.ErrMalformed},
	} {
		m, err := wire.ParseMove(c.raw, relay.Pub(), c.nonce)
		if !errors.Is(err, c.want) || err == nil && (m.URL != announcement.URL || !m.At.Equal(announcement.At)) {
			t.Errorf("%s: got %+v, %v; want %v", name, m, err, c.want)
		}
	}
}

func FuzzParseMove(f *testing.F) {
	relay := wiretest.NewHost("relay")
	signed := wire.Move{URL: "https://new.example", At: time.UnixMilli(1e12)}
	f.Add(signed.Sign(relay.Key))
	f.Fuzz(func(t *testing.T, raw []byte) {
		if m, err := wire.ParseMove(raw, relay.Pub(), ""); err == nil && (m.URL != signed.URL || !m.At.Equal(signed.At)) {
			t.Errorf("accepted %+v, which was never signed", m)
		}
	})
}
