package devissuer

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	denyType      = "mbx-deny+jwt"
	denyTokenLife = 10 * time.Minute // the list is signed again after half of this

	// denyLife is how long a revocation stays in the list. It only has to outlast the
	// client's existing tokens, because the client gets no new ones.
	denyLife        = 24 * time.Hour
	denyRenewWithin = time.Hour // a repeated revocation renews an entry with less than this left
	maxDenyList     = 40 << 10  // bytes of entries; a relay accepts a token of up to 64 KiB
	maxReason       = 200

	pushTimeout     = 10 * time.Second
	maxResponseSize = 16 << 10
)

// denial is an entry of the deny list.
type denial struct {
	HostFP   string `json:"host_fp,omitempty"`
	ClientID string `json:"client_id,omitempty"`
	Reason   string `json:"reason,omitempty"`
	Until    int64  `json:"until"`
}

// signedDenials is a deny list signed as a token.
type signedDenials struct {
	etag  string // a hash of the entries
	token string
	at    time.Time
}

// Revoked is the result of a revocation.
type Revoked struct {
	Hosts   []Host `json:"hosts"`
	Pushed  bool   `json:"pushed"`            // the relay accepted the revocation
	Added   int64  `json:"added"`             // the number of entries that the relay added
	Trouble string `json:"trouble,omitempty"` // why the push failed
}

// Revoke revokes the credential with the client ID who, or all credentials of the host with
// that ID, fingerprint or name. They get no more tokens, and the relay is asked to deny
// them. If Revoke returns nil the revocation is stored, even if the relay could not be
// reached. Calling it again repeats the push. It returns ErrNotFound if nothing matches,
// and ErrBadCall if several hosts do.
func (i *Issuer) Revoke(ctx context.Context, who, reason string) (Revoked, error) {
	if !utf8.ValidString(reason) || wire.UTF16Len(reason) > maxReason || strings.ContainsFunc(reason, unicode.IsControl) {
		return Revoked{}, adminError{ErrBadCall, fmt.Sprintf("the reason must be one line of at most %d characters", maxReason)}
	}
	r, token, err := i.storeRevocation(who, reason)
	if err != nil || i.options.NoPush {
		return r, err
	}
	if r.Added, err = i.pushDenials(ctx, token); err != nil {
		r.Trouble = err.Error()
		i.options.Log.Warn("could not notify the relay of a revocation; it takes effect when the relay next fetches the deny list", "relay", i.options.Relay, "err", err)
		return r, nil
	}
	r.Pushed = true
	return r, nil
}

// storeRevocation stores a revocation, and signs its entries for the relay.
func (i *Issuer) storeRevocation(who, reason string) (r Revoked, token string, err error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	now := i.options.Now()
	var entries []denial
	err = i.updateState(func(s *state) error {
		found, err := s.findHosts(who)
		if err != nil {
			return err
		}
		for _, j := range found {
			h := &s.Hosts[j]
			if !h.isRevoked() {
				h.RevokedAt, h.Reason = now.UTC(), reason
			}
			r.Hosts = append(r.Hosts, *h)
			until := h.RevokedAt.Add(denyLife).Unix()
			if until < now.Add(denyRenewWithin).Unix() {
				until = now.Add(denyLife).Unix()
			}
			// The first entry lets the relay's operator find the denial by host. The second
			// also stops an attacker who has certified the stolen cloud key with another host
			// key.
			entries = append(entries, denial{h.HostFP, h.ClientID, h.Reason, until}, denial{"", h.ClientID, h.Reason, until})
			s.Denials = slices.DeleteFunc(s.Denials, func(d denial) bool { return d.ClientID == h.ClientID })
			s.Sessions = slices.DeleteFunc(s.Sessions, func(x session) bool { return x.HostFP == h.HostFP && x.Account == h.Account })
		}
		s.Denials = append(s.Denials, entries...)
		return s.boundDenials(now)
	})
	if err != nil {
		return Revoked{}, "", err
	}
	for _, h := range r.Hosts {
		i.options.Log.Info("host revoked", "host", h.Name, "host_fp", h.HostFP, "account", h.Account, "client_id", h.ClientID)
	}
	token, err = i.signDenials(entries, now)
	return r, token, err
}

// findHosts returns the indexes of the active credentials that match who, or of the revoked
// ones if none is active.
func (s state) findHosts(who string) (found []int, err error) {
	fp, notFP := wire.ParseFingerprint(who)
	active := []int{}
	keys := map[string]bool{}
	for j, h := range s.Hosts {
		hasName := h.ClientID == who || h.HostID == who || wire.FoldName(h.Name) == wire.FoldName(who)
		hasFingerprint := notFP == nil && h.HostFP == fp
		if !hasName && !hasFingerprint {
			continue
		}
		found = append(found, j)
		keys[h.HostPub] = true
		if !h.isRevoked() {
			active = append(active, j)
		}
	}
	switch {
	case len(found) == 0:
		return nil, adminError{ErrNotFound, "no such host or client: see agentmbx accounts hosts --dir DIR"}
	case len(keys) > 1:
		return nil, adminError{ErrBadCall, "several hosts have this name: use a fingerprint or client ID from agentmbx accounts hosts --dir DIR"}
	case len(active) > 0:
		return active, nil
	}
	return found, nil
}

// boundDenials keeps the list within the size that a relay accepts. It drops only entries
// whose clients have no valid token left, and fails if that is not enough.
func (s *state) boundDenials(now time.Time) error {
	over := now.Add(denyLife - LongestTTL - 2*clockLeeway).Unix()
	for {
		doc, err := json.Marshal(s.Denials)
		if err != nil || len(doc) <= maxDenyList {
			return err
		}
		if s.Denials[0].Until > over { // entry 0 is the oldest
			return adminError{ErrRefused, "too many recent revocations: try again in 15 minutes"}
		}
		s.Denials = s.Denials[1:]
	}
}

func (i *Issuer) signDenials(entries []denial, now time.Time) (string, error) {
	if entries == nil {
		entries = []denial{}
	}
	return i.signToken(denyType, map[string]any{
		"iss": i.options.Base, "aud": i.options.Relay, "iat": now.Unix(), "exp": now.Add(denyTokenLife).Unix(), "jti": newID(""), "deny": entries,
	})
}

// denyList returns the whole list as a token. The token is signed again before it expires,
// but its ETag changes only with the entries.
func (i *Issuer) denyList() (signedDenials, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	now := i.options.Now()
	live := slices.DeleteFunc(slices.Clone(i.state.Denials), func(d denial) bool { return d.Until <= now.Unix() })
	doc, err := json.Marshal(live)
	if err != nil {
		return signedDenials{}, err
	}
	sum := sha256.Sum256(append(doc, i.options.Base+"\n"+i.options.Relay...))
	etag := `"` + hex.EncodeToString(sum[:16]) + `"`
	age := now.Sub(i.denyToken.at)
	if i.denyToken.etag == etag && age >= 0 && age < denyTokenLife/2 {
		return i.denyToken, nil
	}
	token, err := i.signDenials(live, now)
	if err != nil {
		return signedDenials{}, err
	}
	i.denyToken = signedDenials{etag, token, now}
	return i.denyToken, nil
}

func (i *Issuer) serveDenials(w http.ResponseWriter, r *http.Request) {
	d, err := i.denyList()
	if err != nil {
		i.options.Log.Error("could not sign the deny list", "err", err)
		writeResponse(w, nil, errInternal)
		return
	}
	w.Header().Set("ETag", d.etag)
	w.Header().Set("Cache-Control", "no-cache")
	for tag := range strings.SplitSeq(r.Header.Get("If-None-Match"), ",") {
		if strings.TrimPrefix(strings.TrimSpace(tag), "W/") == d.etag {
			w.WriteHeader(http.StatusNotModified)
			return
		}
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, d.token)
}

// pushDenials sends a deny token to the relay.
func (i *Issuer) pushDenials(ctx context.Context, token string) (added int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, pushTimeout)
	defer cancel()
	req, err := newJSONRequest(ctx, i.options.Relay+"/v2/relay/deny", map[string]string{"token": token})
	if err != nil {
		return 0, err
	}
	req.Header.Set("Content-Type", "application/json")
	c := http.Client{Transport: i.options.Push, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	if c.Transport == nil {
		c.Transport = netutil.Transport(&http.Transport{DisableKeepAlives: true})
	}
	resp, err := c.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	doc, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseSize))
	if err != nil {
		return 0, err
	}
	var a struct {
		Added int64  `json:"added"`
		Error string `json:"error"`
	}
	err = wire.Decode(doc, &a)
	switch {
	case resp.StatusCode != http.StatusOK:
		return 0, fmt.Errorf("the relay returned %d %.200q", resp.StatusCode, a.Error)
	case err != nil:
		return 0, errors.New("the response is not from a relay: check the issuer's --relay URL")
	}
	return a.Added, nil
}
