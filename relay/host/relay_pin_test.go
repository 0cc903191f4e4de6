package host

import (
	"errors"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// otherSpelling returns the relay's URL with a leading zero in its port.
func (r *testRelay) otherSpelling() string {
	return strings.Replace(r.url, "127.0.0.1:", "127.0.0.1:0", 1)
}

// serveKey starts the relay again with an empty store and key.
func (r *testRelay) serveKey(key wire.PrivateKey) {
	r.Stop()
	r.Key, r.Dir = key, r.w.t.TempDir()
	r.Start()
}

// stateAt restarts the host as if MBX_RELAY_URL were url, and returns the relay's state after a pass.
func (h *testHost) stateAt(url string) string {
	h.opts.RelayURL = url
	h.reopen()
	return h.relayPassOnly().State
}

// storedPin returns the key in the row of exactly this URL, which is where version 0.12.0 reads it.
func (h *testHost) storedPin(url string) string {
	return h.queryValue[string]("SELECT lower(hex(key)) FROM relays WHERE url = ?", url)
}

func pinOf(key wire.PrivateKey) string {
	public := key.Public()
	return hexOf(public[:])
}

func TestPinAppliesToAnotherSpellingOfTheURL(t *testing.T) {
	w := newWorld(t)
	alpha, _ := relayOnlyPair(w)
	first, second, other := w.relay.Key, testkit.Must(wire.GenerateKey()), w.relay.otherSpelling()
	w.relay.serveKey(second)

	_, err := alpha.SetRelay(t.Context(), other, "")
	if _, ok := errors.AsType[*KeyMismatchError](err); !ok {
		t.Fatalf("relay set: got %v; want a *KeyMismatchError", err)
	}
	testkit.ErrorIs(t, "a link", alpha.checkLinkKey(t.Context(), other, second.Public().Fingerprint()), errOtherRelay)
	testkit.Equal(t, "state", alpha.stateAt(other), "key-mismatch")
	testkit.Equal(t, "the stored pin", alpha.storedPin(other), pinOf(first))

	testkit.Must(alpha.SetRelay(t.Context(), other, second.Public().Fingerprint()))
	testkit.Equal(t, "state with the confirmed key", alpha.stateAt(w.relay.url), "ok")
	testkit.Equal(t, "the stored pins", alpha.storedPin(w.relay.url)+alpha.storedPin(other), pinOf(second)+pinOf(second))
	w.relay.serveKey(first)
	testkit.Equal(t, "state with the former key", alpha.stateAt(w.relay.url), "key-mismatch")
}

func TestMailPassesUnderAnotherSpellingOfTheURL(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	testkit.Equal(t, "state", alpha.stateAt(w.relay.otherSpelling()), "ok")
	testkit.Equal(t, "the stored pin", alpha.storedPin(w.relay.otherSpelling()), pinOf(w.relay.Key))
	testkit.Equal(t, "the stored epoch", alpha.relayRow().Epoch, beta.relayRow().Epoch)
	msg := beta.send(alpha, "hello")
	runRounds(alpha, beta)
	testkit.Equal(t, "state of the message", beta.sentState(msg), "settled")
}

func TestExpectedKeyAppliesToAnotherSpellingOfTheURL(t *testing.T) {
	w := newWorld(t)
	fresh, enrolled := w.host("fresh"), w.host("enrolled")
	testkit.Equal(t, "state", enrolled.relayPassOnly().State, "ok")
	next := testkit.Must(wire.GenerateKey())
	w.relay.Stop()
	for _, h := range []*testHost{fresh, enrolled} {
		testkit.Must(h.SetRelay(t.Context(), w.relay.otherSpelling(), next.Public().Fingerprint()))
	}
	w.relay.Start()
	for _, h := range []*testHost{fresh, enrolled} {
		testkit.Equal(t, h.Name()+" with another key", h.stateAt(w.relay.url), "key-mismatch")
	}
	w.relay.serveKey(next)
	for _, h := range []*testHost{fresh, enrolled} {
		testkit.Equal(t, h.Name()+" with the expected key", h.stateAt(w.relay.url), "ok")
	}
}

// Version 0.12.0 could pin different keys for two spellings.
func TestStoredPinsThatDifferAreKept(t *testing.T) {
	w := newWorld(t)
	alpha, _ := relayOnlyPair(w)
	confirmed := testkit.Must(wire.GenerateKey()).Public()
	alpha.sql("INSERT INTO relays (url, key, pin_source) VALUES (?, ?, 'owner')", w.relay.otherSpelling(), confirmed[:])
	testkit.Must(alpha.SetRelay(t.Context(), w.relay.url, ""))
	testkit.Equal(t, "state at the URL in use", alpha.stateAt(w.relay.url), "ok")
	third := strings.Replace(w.relay.url, "127.0.0.1:", "127.0.0.1:00", 1)
	testkit.Equal(t, "state at a third spelling", alpha.stateAt(third), "key-mismatch")
	testkit.Equal(t, "the key that it inherits", alpha.relayRow().Key, confirmed)
}

func TestRelaySetWithoutAKeyKeepsTheExpectedOne(t *testing.T) {
	w := newWorld(t)
	alpha, expected := w.host("alpha"), testkit.Must(wire.GenerateKey())
	w.relay.Stop()
	testkit.Must(alpha.SetRelay(t.Context(), w.relay.url, expected.Public().Fingerprint()))
	w.relay.Start()
	_, err := alpha.SetRelay(t.Context(), w.relay.url, "")
	if _, ok := errors.AsType[*KeyMismatchError](err); !ok {
		t.Fatalf("with another key: got %v; want a *KeyMismatchError", err)
	}
	w.relay.serveKey(expected)
	testkit.Equal(t, "source of the pin", testkit.Must(alpha.SetRelay(t.Context(), w.relay.url, "")).Source, "owner")
}
