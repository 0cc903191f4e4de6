package host

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/host/internal/wake"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/outbound"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ErrBadRelayKey is returned for a malformed relay key or fingerprint.
var ErrBadRelayKey = errors.New("not a relay key: use its fingerprint (16 hex digits) or the full key (44 characters)")

// KeyMismatchError reports that a relay presented a different key from the expected one.
type KeyMismatchError struct {
	URL          string
	Served, Want string // fingerprints
}

func (e *KeyMismatchError) Error() string {
	return fmt.Sprintf("the relay at %s presents the key %s, not %s: nothing was changed; if its operator confirms the new key, run agentmbx relay set %s --key %s",
		e.URL, e.Served, e.Want, e.URL, e.Served)
}

// RelaySet is the result of SetRelay.
type RelaySet struct {
	URL         string `json:"url"`
	Fingerprint string `json:"fingerprint"` // the pinned key, or the expected one if the relay is unreachable
	Pinned      bool   `json:"pinned"`
	Source      string `json:"source,omitempty"` // how the key was pinned: "owner" or "first-use"
	Reachable   bool   `json:"reachable"`
	Enrolled    bool   `json:"enrolled,omitempty"` // the result of UseInvite, if the caller used one
	Fix         string `json:"fix,omitempty"`      // the next step, if TLS or a proxy is why it is unreachable
}

// SetRelay makes url this host's relay and pins the relay's key. If key, a fingerprint or a
// full key, is not empty, only that key may be pinned; if the relay is unreachable, the
// first session checks it. SetRelay returns ErrBadRelayKey if key is malformed. If the
// relay presents another key, it changes nothing and returns a *KeyMismatchError.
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
	c, err := relayclient.New(url, relayclient.Options{Now: h.now, Transport: h.opts.Transport, Timeout: timeouts.Of(10 * time.Second)})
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
			return hostdb.SetExpectedKey(t, url, want)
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
		if err := hostdb.RetryAllFaults(t); err != nil {
			return err
		}
		out.Pinned, out.Fingerprint = true, served
		out.Source, err = hostdb.PinRelay(t, r, info.RelayKey, want != "")
		return err
	})
	if err != nil {
		return RelaySet{}, err
	}
	return out, h.saveRelayURL(url)
}

func (h *Host) saveRelayURL(url string) error {
	defer h.sendSignal(wake.Daemon)
	return h.self.SetRelay(url)
}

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

// UnsetRelay stops using the relay. Its stored state, including the pinned key, is kept.
func (h *Host) UnsetRelay() error { return h.saveRelayURL("") }

// ParseRelayURL validates a relay's URL and returns its canonical form. Errors do not quote s.
func ParseRelayURL(s string) (string, error) { return relayclient.ParseURL(s) }

// RelayURL returns the URL of the relay in use, or "" if there is none. Options.RelayURL
// overrides the configuration.
func (h *Host) RelayURL() string { return h.relayURL() }
