package account

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/lestrrat-go/jwx/v2/jwa"
	"github.com/lestrrat-go/jwx/v2/jwk"
	"github.com/lestrrat-go/jwx/v2/jws"

	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	grantOperation    = "request a relay token"
	assertionLifetime = time.Minute

	// minSkew is the smallest clock difference that a Date header can show.
	minSkew = 2 * time.Second
)

// grant is a client-credentials request for a relay token. The cloud key signs both its
// client assertion (RFC 7523) and its DPoP proof (RFC 9449), from which the issuer sets
// the token's cnf.jkt claim.
type grant struct {
	client  *issuerClient
	record  Record
	cloud   wire.PrivateKey
	relay   string
	skew    time.Duration // added to this host's clock
	noProof bool
}

// relayToken requests a token for a relay.
func (c *issuerClient) relayToken(ctx context.Context, r Record, cloud wire.PrivateKey, relay string) (Token, error) {
	g := grant{client: c, record: r, cloud: cloud, relay: relay}
	token, err := g.requestToken(ctx)
	if e := issuerError(err); e.Code == "invalid_dpop_proof" && minSkew < e.Skew.Abs() && e.Skew.Abs() <= maxSkew {
		// Better Auth refuses a proof dated more than 5 seconds ahead. Use the issuer's
		// time if the difference is one that the relay tolerates.
		g.skew = e.Skew
		token, err = g.requestToken(ctx)
	}
	if issuerError(err).Code == "invalid_dpop_proof" {
		// An issuer that cannot verify an Ed25519 proof may still bind the token to
		// the enrolled key by itself.
		g.noProof = true
		if token, err := g.requestToken(ctx); err == nil && token.CheckBinding(cloud.Public()) == nil {
			return token, nil
		}
	}
	return token, err
}

// requestToken gets a token. It retries once if the issuer requires a new nonce.
func (g grant) requestToken(ctx context.Context) (Token, error) {
	body, _, err := formOrJSON(func(asJSON bool) ([]byte, error) {
		body, err := g.sendOnce(ctx, asJSON)
		if issuerError(err).Code == "use_dpop_nonce" {
			return g.sendOnce(ctx, asJSON)
		}
		return body, err
	})
	if err != nil {
		return Token{}, err
	}
	token, err := parseAccessToken(grantOperation, body, "Bearer", "DPoP")
	if err != nil {
		return Token{}, err
	}
	return readToken(token)
}

// sendOnce makes one attempt. An issuer accepts each assertion and proof only once, so
// every attempt signs new ones.
func (g grant) sendOnce(ctx context.Context, asJSON bool) ([]byte, error) {
	now := g.client.now().Add(g.skew)
	assertion, err := g.signAssertion(now)
	var proof string
	if err == nil && !g.noProof {
		proof, err = g.signProof(now)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: sign with %s: %w", grantOperation, KeyFile, err)
	}
	return g.client.sendRequest(ctx, request{operation: grantOperation, url: g.record.TokenEndpoint, asJSON: asJSON, proof: proof, form: url.Values{
		"grant_type":            {"client_credentials"},
		"client_id":             {g.record.ClientID},
		"client_assertion_type": {"urn:ietf:params:oauth:client-assertion-type:jwt-bearer"},
		"client_assertion":      {assertion},
		"resource":              {g.relay},
	}})
}

// signedClaims holds the claims of an assertion or a proof.
type signedClaims struct {
	ID       string `json:"jti"`
	Issued   int64  `json:"iat"`
	Expires  int64  `json:"exp,omitzero"`
	Issuer   string `json:"iss,omitzero"`
	Subject  string `json:"sub,omitzero"`
	Audience string `json:"aud,omitzero"`
	Method   string `json:"htm,omitzero"`
	URL      string `json:"htu,omitzero"`
	Nonce    string `json:"nonce,omitzero"`
}

func (g grant) signAssertion(now time.Time) (string, error) {
	header := jws.NewHeaders()
	if err := errors.Join(header.Set(jws.TypeKey, "JWT"), header.Set(jws.KeyIDKey, g.cloud.Public().Thumbprint())); err != nil {
		return "", err
	}
	return g.signClaims(header, signedClaims{
		ID: rand.Text(), Issued: now.Unix(), Expires: now.Add(assertionLifetime).Unix(),
		Issuer: g.record.ClientID, Subject: g.record.ClientID, Audience: g.record.TokenEndpoint,
	})
}

func (g grant) signProof(now time.Time) (string, error) {
	public := g.cloud.Public()
	key, err := jwk.FromRaw(ed25519.PublicKey(public[:]))
	if err != nil {
		return "", err
	}
	header := jws.NewHeaders()
	if err := errors.Join(header.Set(jws.TypeKey, "dpop+jwt"), header.Set(jws.JWKKey, key)); err != nil {
		return "", err
	}
	endpoint, err := url.Parse(g.record.TokenEndpoint)
	if err != nil {
		return "", err
	}
	claims := signedClaims{ID: rand.Text(), Issued: now.Unix(), Method: http.MethodPost, URL: proofURL(endpoint)}
	if g.client.nonceURL == g.record.TokenEndpoint {
		claims.Nonce = g.client.nonce
	}
	return g.signClaims(header, claims)
}

func (g grant) signClaims(header jws.Headers, claims signedClaims) (string, error) {
	payload, err := json.Marshal(claims)
	if err != nil {
		return "", err
	}
	seed, err := wire.DecodeBase64(g.cloud.Seed())
	if err != nil {
		return "", err
	}
	signed, err := jws.Sign(payload, jws.WithKey(jwa.EdDSA, ed25519.NewKeyFromSeed(seed), jws.WithProtectedHeaders(header)))
	return string(signed), err
}

// proofURL returns the htu claim for u: its normal form (RFC 3986) without the query.
func proofURL(u *url.URL) string {
	defaultPort := ":443"
	if u.Scheme == "http" {
		defaultPort = ":80"
	}
	host := strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(u.Host), defaultPort), ":")
	return u.Scheme + "://" + host + cmp.Or(u.EscapedPath(), "/")
}
