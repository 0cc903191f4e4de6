package host

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/outbound"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ErrBadRelayKey is returned for a fingerprint or key that is none.
var ErrBadRelayKey = errors.New("not a relay key: use its fingerprint (16 hex digits) or the full key (44 characters)")

// KeyMismatchError is a relay that shows another key than it should.
type KeyMismatchError struct {
	URL          string
	Served, Want string // fingerprints
}

func (e *KeyMismatchError) Error() string {
	return fmt.Sprintf("the relay at %s presents the key %s, not %s: nothing was changed; if its operator confirms the new key, run agentmbx relay set %s --key %s",
		e.URL, e.Served, e.Want, e.URL, e.Served)
}

// RelaySet is what SetRelay did.
type RelaySet struct {
	URL         string `json:"url"`
	Fingerprint string `json:"fingerprint"` // pinned, or expected when it could not be reached
	Pinned      bool   `json:"pinned"`
	Source      string `json:"source,omitempty"` // owner or first-use
	Reachable   bool   `json:"reachable"`
	Enrolled    bool   `json:"enrolled,omitempty"` // the result of UseInvite, if the caller used one
	Fix         string `json:"fix,omitempty"`      // the next step, if TLS or a proxy is why it is unreachable
}

// SetRelay makes url the relay of this host and pins its key. With key, a
// fingerprint or the key itself, only that one is pinned; when the relay can't
// be reached the expectation is kept for the first session. It returns
// ErrBadRelayKey, or a *KeyMismatchError with nothing changed.
func (h *Host) SetRelay(ctx context.Context, url, key string) (RelaySet, error) {
	url, err := relayclient.ParseURL(url)
	if err != nil {
		return RelaySet{}, err
	}
	want := ""
	if key != "" {
		if want, err = relayFingerprint(key); err != nil {
			return RelaySet{}, err
		}
	}
	c, err := relayclient.New(url, relayclient.Options{Now: h.now, Transport: h.opts.Transport, Timeout: 10 * time.Second})
	if err != nil {
		return RelaySet{}, err
	}
	defer c.Close()
	out := RelaySet{URL: url, Fingerprint: want}
	info, err := c.Info(ctx, nil)
	if ctx.Err() != nil {
		return RelaySet{}, ctx.Err()
	}
	out.Reachable = err == nil
	if proxyErr := outbound.Failure(err); proxyErr != nil {
		out.Fix = proxyErr.Error()
	} else if err != nil {
		out.Fix = doctor.ConnectionFixes[causeOf(err)]
	}
	err = h.db.Write(ctx, func(t *tx) error {
		r, err := hostdb.EnsureRelay(t, url)
		if err != nil {
			return err
		}
		if !out.Reachable {
			if want == "" {
				if !r.Key.IsZero() {
					out.Fingerprint, out.Pinned, out.Source = r.Key.Fingerprint(), true, r.PinSource
				}
				return nil
			}
			return t.Exec("UPDATE relays SET expected = ? WHERE url = ?", want, url)
		}
		served := info.RelayKey.Fingerprint()
		if want != "" && served != want {
			return &KeyMismatchError{URL: url, Served: served, Want: want}
		}
		if want == "" && !r.Key.IsZero() && r.Key != info.RelayKey {
			return &KeyMismatchError{URL: url, Served: served, Want: r.Key.Fingerprint()}
		}
		if err := hostdb.ChangeLink(t, url, func(l *hostdb.Link) { setLimits(l, info) }); err != nil {
			return err
		}
		if err := hostdb.RetryNow(t, "fault <> ?2", string(hostdb.NoFault)); err != nil {
			return err
		}
		out.Pinned, out.Fingerprint = true, served
		out.Source, err = hostdb.PinRelay(t, r, info.RelayKey, want != "")
		return err
	})
	if err != nil {
		return RelaySet{}, err
	}
	return out, h.self.SetRelay(url)
}

// relayFingerprint reads what --key may be.
func relayFingerprint(key string) (string, error) {
	if fp, err := wire.ParseFingerprint(key); err == nil {
		return fp, nil
	}
	k, err := wire.ParsePublicKey(key)
	if err != nil {
		return "", ErrBadRelayKey
	}
	return k.Fingerprint(), nil
}

// UnsetRelay stops using a relay. What is known of it, its key first of all, is kept.
func (h *Host) UnsetRelay() error { return h.self.SetRelay("") }

// ParseRelayURL checks a relay's URL and returns it in its one spelling. Its
// error repeats nothing of s.
func ParseRelayURL(s string) (string, error) { return relayclient.ParseURL(s) }

// RelayURL is the relay in use, that of Options or else of the configuration;
// "" for none.
func (h *Host) RelayURL() string { return h.relayURL() }
