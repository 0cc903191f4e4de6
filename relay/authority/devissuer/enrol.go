package devissuer

import (
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// session is the result of an approved login. Its bearer token lets one host enrol.
type session struct {
	Hash    string    `json:"hash"` // the hash of the bearer token, which is not stored itself
	HostFP  string    `json:"host_fp"`
	Account string    `json:"account"`
	Org     string    `json:"org"`
	Ends    time.Time `json:"ends"`
}

// nonce is the challenge that a session's host must sign. A new challenge replaces it.
type nonce struct {
	text    string
	name    string
	host    wire.PublicKey
	cloud   wire.PublicKey
	expires time.Time
}

const (
	nonceLife   = 5 * time.Minute
	sessionLife = 10 * time.Minute
)

// openSession stores a session for an approved login. The caller holds mu.
func (i *Issuer) openSession(l *login, now time.Time) (bearer string, err error) {
	bearer = newSecret()
	err = i.updateState(func(s *state) error {
		s.Sessions = slices.DeleteFunc(s.Sessions, func(s session) bool { return !s.Ends.After(now) })
		if len(s.Sessions) >= maxSessions {
			return refuse(http.StatusServiceUnavailable, codeUnavailable, "%d logins are being completed: try again later", maxSessions)
		}
		s.Sessions = append(s.Sessions, session{Hash: hashOf(bearer), HostFP: l.hostFP, Account: l.account, Org: l.org, Ends: now.Add(sessionLife).UTC()})
		return nil
	})
	return bearer, err
}

// withSession returns a handler that authenticates the request's bearer token and then
// calls f with mu held.
func (i *Issuer) withSession(f func(*request, session) (any, error)) jsonHandler {
	return func(r *request) (any, error) {
		i.mu.Lock()
		defer i.mu.Unlock()
		scheme, bearer, _ := strings.Cut(r.Header.Get("Authorization"), " ")
		// Comparing hashes keeps the duration of the search from revealing any token.
		hash := hashOf(strings.TrimSpace(bearer))
		for _, s := range i.state.Sessions {
			if strings.EqualFold(scheme, "Bearer") && s.Hash == hash && s.Ends.After(i.options.Now()) {
				return f(r, s)
			}
		}
		return nil, refuse(http.StatusUnauthorized, codeToken, "the session is unknown or expired: sign in again")
	}
}

// handleRevokeSession ends the session that the body names, if it belongs to the caller's
// account. Like Better Auth, it does not reveal whether that session existed.
func (i *Issuer) handleRevokeSession(r *request, s session) (any, error) {
	var q struct {
		Token string `json:"token"`
	}
	hash := s.Hash
	if r.decodeJSON(&q) == nil && q.Token != "" {
		hash = hashOf(q.Token)
	} else if i.options.Strict {
		return nil, badRequest(`the body must be {"token": "<session token>"}`)
	}
	// The session's nonce is now useless. handleChallenge removes it once it has expired.
	err := i.updateState(func(st *state) error {
		st.Sessions = slices.DeleteFunc(st.Sessions, func(x session) bool { return x.Hash == hash && x.Account == s.Account })
		return nil
	})
	return map[string]bool{"ok": true}, err
}

// handleChallenge gives a host the nonce that its cloud key must sign.
func (i *Issuer) handleChallenge(r *request, s session) (any, error) {
	var q struct {
		HostName string `json:"host_name"`
		HostPub  string `json:"host_pub"`
		CloudPub string `json:"cloud_pub"`
	}
	if err := r.decodeJSON(&q); err != nil {
		return nil, err
	}
	host, err := wire.ParsePublicKey(q.HostPub)
	if err != nil || !wire.ValidHostName(q.HostName) {
		return nil, badRequest("host_name and host_pub must be the host's name and public key")
	}
	cloud, err := wire.ParsePublicKey(q.CloudPub)
	if err != nil || cloud == host {
		return nil, badRequest("cloud_pub must be a public key other than host_pub")
	}
	if host.Fingerprint() != s.HostFP {
		return nil, refuse(http.StatusForbidden, codeDenied, "this login is for the host %s: sign in on each host", s.HostFP)
	}
	now := i.options.Now()
	maps.DeleteFunc(i.nonces, func(_ string, n nonce) bool { return !n.expires.After(now) })
	n := nonce{text: newSecret(), name: q.HostName, host: host, cloud: cloud, expires: now.Add(nonceLife)}
	i.nonces[s.Hash] = n
	return map[string]any{"nonce": n.text, "expires_in": seconds(nonceLife)}, nil
}

// enrolment is the body of an enrolment request.
type enrolment struct {
	HostName    string `json:"host_name"`
	HostPub     string `json:"host_pub"`
	Certificate struct {
		Payload json.RawMessage `json:"payload"`
		Sig     string          `json:"sig"`
	} `json:"certificate"`
	Nonce string `json:"nonce"`
	Proof string `json:"proof"`
}

// handleEnrol registers a host's cloud key.
func (i *Issuer) handleEnrol(r *request, s session) (any, error) {
	var q enrolment
	if err := r.decodeJSON(&q); err != nil {
		return nil, err
	}
	now := i.options.Now()
	n, open := i.nonces[s.Hash]
	if open && q.Nonce == n.text {
		delete(i.nonces, s.Hash) // single use, even if the enrolment fails
	}
	if !open || q.Nonce != n.text || !n.expires.After(now) {
		return nil, refuse(http.StatusBadRequest, codeGrant, "the nonce is unknown or expired: request a new challenge")
	}
	if err := i.verifyEnrolment(q, n, now); err != nil {
		return nil, err
	}
	var h Host
	err := i.updateState(func(st *state) (err error) {
		h, err = st.enrolHost(s, n, now)
		return err
	})
	if err != nil {
		return nil, err
	}
	i.options.Log.Info("host enrolled", "host", h.Name, "host_fp", h.HostFP, "account", h.Account, "client_id", h.ClientID)
	return map[string]any{
		"host_id": h.HostID, "client_id": h.ClientID,
		"token_endpoint": i.options.Base + "/token", "jwks_uri": i.options.Base + "/.well-known/jwks.json",
		"resources": map[string]string{"api": i.options.API, "relay": i.options.Relay},
	}, nil
}

// verifyEnrolment checks that the host key certified the cloud key for this issuer, and
// that the cloud key signed the nonce.
func (i *Issuer) verifyEnrolment(q enrolment, n nonce, now time.Time) error {
	if q.HostName != n.name || q.HostPub != n.host.String() {
		return badRequest("host_name and host_pub must match the challenge request")
	}
	c, err := wire.VerifyCloudCertificate(q.Certificate.Payload, q.Certificate.Sig, n.host)
	switch {
	case errors.Is(err, wire.ErrBadSignature):
		return badRequest("the certificate is not signed by the host's key")
	case err != nil:
		return badRequest("the certificate is not a cloud key certificate for this host")
	case c.CloudPub != n.cloud:
		return badRequest("the certificate's cloud key must match the challenge request")
	case c.Aud != i.options.Base:
		return badRequest("the certificate is for another URL: sign in at %s", i.options.Base)
	case c.IAT.After(now.Add(nonceLife)):
		return badRequest("the certificate is dated in the future: check the host's clock")
	case !wire.VerifyCloudProof(n.cloud, q.Proof, n.text, n.host, i.options.Base):
		return badRequest("the proof is not the cloud key's signature of this nonce")
	}
	return nil
}

// enrolHost adds a credential for a cloud key, or updates the existing one. A cloud key
// belongs to one host, which has a separate credential in each account.
func (s *state) enrolHost(by session, n nonce, now time.Time) (Host, error) {
	host, cloud := n.host.String(), n.cloud.String()
	fresh := Host{
		HostID: newID("host_"), ClientID: newID("client_"), Name: n.name, HostPub: host, HostFP: n.host.Fingerprint(),
		CloudPub: cloud, Account: by.Account, Org: by.Org, EnrolledAt: now.UTC(),
	}
	if slices.ContainsFunc(s.Hosts, func(h Host) bool { return h.CloudPub == cloud && h.isRevoked() }) {
		return Host{}, refuse(http.StatusForbidden, codeDenied, "this cloud key was revoked: move cloud.key and account.json away and sign in again")
	}
	for j, h := range s.Hosts {
		if h.HostPub == host && h.Account == by.Account {
			fresh.HostID = h.HostID
		}
		switch {
		case h.CloudPub == cloud && h.HostPub != host:
			return Host{}, refuse(http.StatusConflict, codeRequest, "this cloud key belongs to another host: move cloud.key and account.json away and sign in again")
		case h.CloudPub == cloud && h.Account == by.Account:
			s.Hosts[j].Name, s.Hosts[j].Org = n.name, by.Org
			return s.Hosts[j], nil
		}
	}
	if len(s.Hosts) >= maxHosts {
		return Host{}, refuse(http.StatusServiceUnavailable, codeUnavailable, "the issuer has reached its limit of %d hosts", maxHosts)
	}
	s.Hosts = append(s.Hosts, fresh)
	return fresh, nil
}

// Hosts returns the credentials of all hosts, oldest first.
func (i *Issuer) Hosts() []Host {
	i.mu.Lock()
	defer i.mu.Unlock()
	return slices.Clone(i.state.Hosts)
}
