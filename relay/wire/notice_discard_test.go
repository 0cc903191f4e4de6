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

func TestDiscardNoticeExtendsTheExpiryNotice(t *testing.T) {
	relay, target, at := wiretest.NewHost("relay"), wiretest.NewHost("desk").Pub(), time.UnixMilli(1e12)
	expiryID, expiry := wire.MakeExpiryNotice(relay.Key, "a", target, at, at)
	id, discard := wire.MakeDiscardNotice(relay.Key, "a", target, at, at)
	added, extends := bytes.CutSuffix(discard, expiry[1:])
	if canonical, err := wire.Canonical(discard); err != nil || !bytes.Equal(canonical, discard) || !extends || id != expiryID {
		t.Fatalf("got %s, %v; want %s with one more member", discard, err, expiry)
	}
	for want, raw := range map[bool][]byte{true: discard, false: expiry} {
		if n, err := wire.ParseExpiryNotice(raw, relay.Pub()); err != nil || n.Discarded != want {
			t.Errorf("got %+v, %v; want Discarded %t", n, err, want)
		}
	}
	_, other := wire.MakeExpiryNotice(relay.Key, "b", target, at, at)
	if _, err := wire.ParseExpiryNotice(slices.Concat(added, other[1:]), relay.Pub()); !errors.Is(err, wire.ErrBadSignature) {
		t.Errorf("with another item's discard_sig: got %v; want ErrBadSignature", err)
	}
}
