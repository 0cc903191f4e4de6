package wire_test

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func sampleThefts() []wire.Theft {
	return []wire.Theft{
		{Key: wiretest.NewHost("laptop").Pub(), RevokedAt: time.UnixMilli(1e12).UTC()},
		{Key: wiretest.NewHost("desk").Pub(), RevokedAt: time.UnixMilli(1e12 + 1).UTC()},
	}
}

func isSameTheft(a, b wire.Theft) bool { return a.Key == b.Key && a.RevokedAt.Equal(b.RevokedAt) }

func TestTheftsAreBoundToTheRelaysKey(t *testing.T) {
	relay, other, thefts := wiretest.NewHost("relay"), wiretest.NewHost("other"), sampleThefts()
	signed := wire.SignThefts(thefts, relay.Key)
	for name, c := range map[string]struct {
		raw  []byte
		want error
	}{
		"signed":       {signed, nil},
		"another key":  {wire.SignThefts(thefts, other.Key), wire.ErrBadSignature},
		"another host": {bytes.Replace(signed, []byte(thefts[0].Key.String()), []byte(other.Pub().String()), 1), wire.ErrBadSignature},
		"another time": {bytes.Replace(signed, []byte(".001Z"), []byte(".002Z"), 1), wire.ErrBadSignature},
		"another type": {wire.Move{At: time.UnixMilli(1e12)}.Sign(relay.Key), wire.ErrMalformed},
		"null":         {[]byte("null"), wire.ErrMalformed},
	} {
		got, err := wire.ParseThefts(c.raw, relay.Pub())
		if !errors.Is(err, c.want) || err == nil && !slices.EqualFunc(got, thefts, isSameTheft) {
			t.Errorf("%s: got %+v, %v; want %v", name, got, err, c.want)
		}
	}
}

func FuzzParseThefts(f *testing.F) {
	relay, thefts := wiretest.NewHost("relay"), sampleThefts()
	f.Add(wire.SignThefts(thefts, relay.Key))
	f.Fuzz(func(t *testing.T, raw []byte) {
		if got, err := wire.ParseThefts(raw, relay.Pub()); err == nil && !slices.EqualFunc(got, thefts, isSameTheft) {
			t.Errorf("accepted %+v, which was never signed", got)
		}
	})
}
