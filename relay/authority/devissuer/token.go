package devissuer

import (
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/lestrrat-go/jwx/v2/jwa"
	"github.com/lestrrat-go/jwx/v2/jws"

	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	clientGrant   = "client_credentials"
	assertionType = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"

	maxAssertion  = 8 << 10
	assertionLife = 5 * time.Minute // the longest accepted
	clockLeeway   = time.Minute
)

// claims holds the claims of an account token (see "Account tokens" in docs/reference/protocol.md).
type claims struct {
	Iss      string       `json:"iss"`
	Aud      string       `json:"aud"`
	Sub      string       `json:"sub"`
	Account  string       `json:"account"`
	Org      string       `json:"org"`
	ClientID string       `json:"client_id"`
	Cnf      confirmation `json:"cnf"`
	IAT      int64        `json:"iat"`
	Exp      int64        `json:"exp"`
	JTI      string       `json:"jti"`
}

type confirmation struct {
	JKT string `json:"jkt"`
}

// handleToken gives a host a token for one of the two resources (RFC 6749 §4.4, RFC
// 7523, RFC 8707).
func (i *Issuer) handleToken(r *request) (any, error) {
	v, err := r.parseForm()
	if err != nil {
		return nil, err
	}
	switch {
	case v["grant_type"] != clientGrant:
		return nil, refuse(http.StatusBadRequest, codeGrantType, "grant_type must be %s", clientGrant)
	case v["client_assertion_type"] != assertionType:
		return nil, badClient("client_assertion_type must be %s", assertionType)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	now := i.options.Now()
	h, err := i.authenticateClient(v["client_assertion"], now)
	if err != nil {
		return nil, err
	}
	if id, present := v["client_id"]; present && id != h.ClientID {
		return nil, badClient("client_id and client_assertion name different clients")
	}
	resource := v["resource"]
	if resource != i.options.Relay && resource != i.options.API {
		return nil, refuse(http.StatusBadRequest, codeTarget, "resource must be %s or %s", i.options.Relay, i.options.API)
	}
	cloud, err := wire.ParsePublicKey(h.CloudPub)
	if err != nil {
		return nil, err
	}
	tokenType := "Bearer"
	if proofs := r.Header.Values("DPoP"); len(proofs) > 0 || i.options.Strict {
		if err := i.checkProof(proofs, cloud, now); err != nil {
			return nil, err
		}
		tokenType = "DPoP"
	}
	token, err := i.signToken("at+jwt", claims{
		Iss: i.options.Base, Aud: resource, Sub: h.HostID, Account: h.Account, Org: h.Org, ClientID: h.ClientID,
		Cnf: confirmation{cloud.Thumbprint()}, IAT: now.Unix(), Exp: now.Unix() + seconds(i.options.TTL), JTI: newID(""),
	})
	if err != nil {
		return nil, err
	}
	i.options.Log.Debug("token issued", "client_id", h.ClientID, "resource", resource)
	return map[string]any{"access_token": token, "token_type": tokenType, "expires_in": seconds(i.options.TTL)}, nil
}

func badClient(format string, a ...any) error {
	return refuse(http.StatusUnauthorized, codeClient, format, a...)
}

// assertion holds the claims of a client assertion.
type assertion struct {
	Iss string   `json:"iss"`
	Sub string   `json:"sub"`
	Aud audience `json:"aud"`
	Exp *float64 `json:"exp"`
	IAT *float64 `json:"iat"`
	NBF *float64 `json:"nbf"`
	JTI string   `json:"jti"`
}

// audience is an aud claim: a string, or a list of one string. Any other list decodes as "".
type audience string

func (a *audience) UnmarshalJSON(doc []byte) error {
	if json.Unmarshal(doc, (*string)(a)) == nil {
		return nil
	}
	var list []string
	if err := json.Unmarshal(doc, &list); err != nil {
		return err
	}
	*a = ""
	if len(list) == 1 {
		*a = audience(list[0])
	}
	return nil
}

// authenticateClient returns the host whose cloud key signed an assertion. The caller holds mu.
func (i *Issuer) authenticateClient(token string, now time.Time) (Host, error) {
	if token == "" || len(token) > maxAssertion {
		return Host{}, badClient("a client_assertion of at most %d bytes is required", maxAssertion)
	}
	claimed, err := parseAssertion(token)
	if err != nil {
		return Host{}, badClient("the client_assertion is not a well-formed EdDSA JWT")
	}
	var h Host // stays zero for an unknown client, so parsing its key fails
	if j := slices.IndexFunc(i.state.Hosts, func(h Host) bool { return h.ClientID == claimed.Sub }); j >= 0 {
		h = i.state.Hosts[j]
	}
	cloud, err := wire.ParsePublicKey(h.CloudPub)
	if err != nil || claimed.Iss != claimed.Sub {
		return Host{}, badClient("the client_assertion's iss and sub are not a known client: sign in again")
	}
	// Use a fixed algorithm and the enrolled key, whatever the token's header says.
	if _, err := jws.Verify([]byte(token), jws.WithKey(jwa.EdDSA, ed25519Key(cloud))); err != nil {
		return Host{}, badClient("the client_assertion is not signed by the client's cloud key")
	}
	if h.isRevoked() { // checked after the signature, so that only the key's holder learns of it
		return Host{}, badClient("this client was revoked: move cloud.key and account.json away and sign in again")
	}
	if err := i.validateAssertion(claimed, now); err != nil {
		return Host{}, err
	}
	return h, i.rejectReplay(h.ClientID+" "+claimed.JTI, now, time.Unix(int64(*claimed.Exp), 0).Add(clockLeeway),
		badClient("the client_assertion was already used: sign a new one for each request"))
}

// parseAssertion decodes an assertion without verifying it. It rejects what the library
// would accept: another algorithm, duplicate members and critical extensions.
func parseAssertion(token string) (a assertion, err error) {
	parts := strings.Split(token, ".")
	var header struct {
		Alg  string          `json:"alg"`
		Crit json.RawMessage `json:"crit"`
	}
	if len(parts) != 3 || readPart(parts[0], &header) != nil || header.Alg != algEdDSA || header.Crit != nil {
		return a, wire.ErrMalformed
	}
	err = readPart(parts[1], &a)
	return a, err
}

func readPart(part string, to any) error {
	doc, err := base64.RawURLEncoding.Strict().DecodeString(part)
	if err != nil {
		return wire.ErrMalformed
	}
	return wire.Decode(doc, to)
}

// validateAssertion checks an assertion's audience, times and ID.
func (i *Issuer) validateAssertion(a assertion, now time.Time) error {
	at := float64(now.Unix())
	leeway, life := clockLeeway.Seconds(), assertionLife.Seconds()
	switch {
	case string(a.Aud) != i.options.Base && string(a.Aud) != i.options.Base+"/token":
		return badClient("the client_assertion's aud must be %s/token", i.options.Base)
	case a.Exp == nil:
		return badClient("the client_assertion has no exp")
	case *a.Exp+leeway <= at:
		return badClient("the client_assertion has expired: check the host's clock")
	case *a.Exp > at+life+leeway:
		return badClient("the client_assertion must expire within %s", assertionLife)
	case a.IAT != nil && *a.IAT > at+leeway, a.NBF != nil && *a.NBF > at+leeway:
		return badClient("the client_assertion is dated in the future: check the host's clock")
	case a.JTI == "" || len(a.JTI) > 200:
		return badClient("the client_assertion needs a jti of 1 to 200 characters")
	}
	return nil
}

// rejectReplay records a JWT's ID until ends. It returns replayed if the ID is already recorded.
func (i *Issuer) rejectReplay(id string, now, ends time.Time, replayed error) error {
	if until, used := i.usedJTIs[id]; used && until.After(now) {
		return replayed
	}
	if len(i.usedJTIs) >= maxJTIs {
		maps.DeleteFunc(i.usedJTIs, func(_ string, until time.Time) bool { return !until.After(now) })
		if len(i.usedJTIs) >= maxJTIs {
			return refuse(http.StatusServiceUnavailable, codeUnavailable, "too many requests: try again in a few minutes")
		}
	}
	i.usedJTIs[id] = ends
	return nil
}
