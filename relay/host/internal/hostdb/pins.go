package hostdb

import (
	"slices"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A relay's state is stored under its URL as that was typed, but its pin applies to every spelling
// of the URL. A row without a pin inherits one, and the owner's choice of a key changes all the rows.

// otherSpellings returns the stored URLs that are other spellings of url. Those whose key the
// owner chose come first, and then those that worked last.
func otherSpellings(t *Tx, url string) ([]string, error) {
	urls, err := t.Column[string]("SELECT url FROM relays WHERE url <> ? ORDER BY pin_source = 'owner' OR expected <> '' DESC, ok_at DESC, url", url)
	return slices.DeleteFunc(urls, func(other string) bool { return !client.SameURL(url, other) }), err
}

func (r *Relay) hasPin() bool { return !r.Key.IsZero() || r.Expected != "" }

// inheritPin gives r the pinned and the expected key of another spelling of its URL.
func (r *Relay) inheritPin(t *Tx) error {
	urls, err := otherSpellings(t, r.URL)
	if err != nil {
		return err
	}
	for _, url := range urls {
		other, err := loadRelayRow(t, url)
		if err != nil {
			return err
		}
		if other.hasPin() {
			r.Key, r.PinSource, r.Expected, r.PinIsInherited = other.Key, other.PinSource, other.Expected, true
			break
		}
	}
	return nil
}

// saveInheritedPin stores r's pin in its own row.
func (r *Relay) saveInheritedPin(t *Tx) error {
	var key []byte // NULL if a key is only expected
	if !r.Key.IsZero() {
		key = r.Key[:]
	}
	r.PinIsInherited = false
	return t.Exec("UPDATE relays SET key = ?, pin_source = ?, expected = ? WHERE url = ?", key, r.PinSource, r.Expected, r.URL)
}

// PinRelay pins a relay's key. It keeps the stored epoch, because a relay with a new key
// also has a new epoch, and detecting that change resends any mail that the old relay may
// have lost.
func PinRelay(t *Tx, r *Relay, key wire.PublicKey, byOwner bool) (source string, err error) {
	if source, err = pinRow(t, r, key, byOwner); err != nil || !byOwner {
		return source, err
	}
	urls, err := otherSpellings(t, r.URL)
	if err != nil {
		return "", err
	}
	for _, url := range urls {
		other, err := LoadRelay(t, url)
		if err != nil {
			return "", err
		}
		if _, err := pinRow(t, other, key, byOwner); err != nil {
			return "", err
		}
	}
	return source, nil
}

func pinRow(t *Tx, r *Relay, key wire.PublicKey, byOwner bool) (source string, err error) {
	source = r.PinSource
	if byOwner {
		source = "owner"
	} else if source == "" {
		source = "first-use"
	}
	changed := !r.Key.IsZero() && r.Key != key
	event := "relay.pinned"
	switch {
	case changed:
		event = "relay.key_confirmed"
		err = ForgetEnrolment(t, r.URL)
	case r.Key == key && source == r.PinSource:
		event = ""
	}
	if err == nil {
		err = t.Exec("UPDATE relays SET key = ?, pin_source = ?, expected = '', served = '', hold_until = 0, holds = 0 WHERE url = ?", key[:], source, r.URL)
	}
	if err == nil && changed {
		err = repinMove(t, r, key)
	}
	if err == nil && event != "" {
		err = Audit(t, event, r.URL+" "+key.Fingerprint())
	}
	return source, err
}

// SetExpectedKey stores the fingerprint of the only key that may be pinned for a relay.
func SetExpectedKey(t *Tx, url, fingerprint string) error {
	others, err := otherSpellings(t, url)
	if err != nil {
		return err
	}
	for _, url := range append(others, url) {
		if err := t.Exec("UPDATE relays SET expected = ? WHERE url = ?", fingerprint, url); err != nil {
			return err
		}
	}
	return nil
}
