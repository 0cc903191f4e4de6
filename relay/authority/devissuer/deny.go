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

	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	denyType      = "mbx-deny+jwt"
	denyTokenLife = 10 * time.Minute // of a deny list; it is signed anew when half of it is over

	// denyLife is how long a revocation stands in the list. The client gets no token
	// any more, so the longest token's life would do.
	denyLife        = 24 * time.Hour
	denyRenewWithin = time.Hour // who is revoked again with less than this left is denied anew
	maxDenyList     = 40 << 10  // bytes of entries: a relay takes 64 KiB of token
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

// signedDenials is the deny list as a token.
type signedDenials struct {
	etag  string // of the entries
	token string
	at    time.Time
}

// Revoked says what a revocation did.
type Revoked struct {
	Hosts   []Host `json:"hosts"`
	Pushed  bool   `json:"pushed"`            // the relay has taken it
	Added   int64  `json:"added"`             // by the relay
	Trouble string `json:"trouble,omitempty"` // why it was not pushed
}

// Revoke takes the credentials of a host away: of a client id the one, of a host's
// id, fingerprint or name all that it has. They get no token any more, and the
// relay is told to refuse them. That stands when it returns nil, whether the relay
// could be told or not; to revoke again tells it again. ErrNotFound when nothing is
// called that, ErrBadCall when several hosts are.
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
			// The first is what the relay's operator finds for the host. The second is
			// for whoever certified a stolen cloud key with a host key of their own.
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

// findHosts finds the credentials that a person means: those in force, or all when
// none is.
func (s state) findHosts(who string) (found []int, err error) {
	fp, notFP := wire.ParseFingerprint(who)
	active := []int{}
	keys := map[string]bool{}
	for j, h := range s.Hosts {
		matches := h.ClientID == who || h.HostID == who || wire.FoldName(h.Name) == wire.FoldName(who) || notFP == nil && h.HostFP == fp
		if !matches {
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
		return nil, adminError{ErrNotFound, "no such host or client: see agentmbx accounts hosts"}
	case len(keys) > 1:
		return nil, adminError{ErrBadCall, "several hosts have this name: use a fingerprint or client ID from agentmbx accounts hosts"}
	case len(active) > 0:
		return active, nil
	}
	return found, nil
}

// boundDenials keeps the list within what a relay takes. What goes early is of
// clients whose last token has ended.
func (s *state) boundDenials(now time.Time) error {
	over := now.Add(denyLife - LongestTTL - 2*clockLeeway).Unix()
	for {
		doc, err := json.Marshal(s.Denials)
		if err != nil || len(doc) <= maxDenyList {
			return err
		}
		if s.Denials[0].Until > over { // the oldest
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

// denyList is the whole list as a token. Its ETag stays while its entries do,
// though the token is signed anew before it expires.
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

// pushDenials hands entries to the relay.
func (i *Issuer) pushDenials(ctx context.Context, token string) (added int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, pushTimeout)
	defer cancel()
	req, err := newJSONRequest(ctx, i.options.Relay+"/v2/relay/deny", map[string]string{"token": token})
	if err != nil {
		return 0, err
	}
	req.Header.Set("Content-Type", "application/json")
	c := http.Client{Transport: i.options.Push, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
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
