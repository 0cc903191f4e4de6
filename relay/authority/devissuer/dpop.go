package devissuer

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/lestrrat-go/jwx/v2/jwa"
	"github.com/lestrrat-go/jwx/v2/jws"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// A DPoP proof's iat must be within these limits, which are Better Auth's.
const (
	proofLead = 5 * time.Second
	proofAge  = 5 * time.Minute
)

func badProof(format string, a ...any) error {
	return refuse(http.StatusBadRequest, codeProof, format, a...)
}

// checkProof verifies the DPoP headers (RFC 9449) of a token request against the
// client's cloud key. The caller holds mu.
func (i *Issuer) checkProof(proofs []string, cloud wire.PublicKey, now time.Time) error {
	if len(proofs) != 1 {
		return badProof("exactly one DPoP header is required: upgrade agentmbx on the host")
	}
	var header struct {
		Typ  string          `json:"typ"`
		Alg  string          `json:"alg"`
		Crit json.RawMessage `json:"crit"`
		JWK  struct {
			Kty string `json:"kty"`
			Crv string `json:"crv"`
			X   string `json:"x"`
			D   string `json:"d"`
		} `json:"jwk"`
	}
	var claims struct {
		Method string  `json:"htm"`
		URL    string  `json:"htu"`
		IAT    float64 `json:"iat"`
		JTI    string  `json:"jti"`
	}
	parts := strings.Split(proofs[0], ".")
	if len(parts) != 3 || readPart(parts[0], &header) != nil || readPart(parts[1], &claims) != nil ||
		header.Typ != "dpop+jwt" || header.Alg != algEdDSA || header.Crit != nil {
		return badProof("the DPoP proof must be a JWT with typ dpop+jwt and alg EdDSA")
	}
	if k := header.JWK; k.Kty != "OKP" || k.Crv != "Ed25519" || k.D != "" || k.X != base64.RawURLEncoding.EncodeToString(cloud[:]) {
		return badProof("the DPoP proof's jwk must be the client's public cloud key")
	}
	if _, err := jws.Verify([]byte(proofs[0]), jws.WithKey(jwa.EdDSA, ed25519Key(cloud))); err != nil {
		return badProof("the DPoP proof is not signed by the client's cloud key")
	}
	switch age := float64(now.Unix()) - claims.IAT; {
	case claims.Method != http.MethodPost || !sameURL(claims.URL, i.options.Base+"/token"):
		return badProof("the DPoP proof's htm and htu must be POST and %s/token", i.options.Base)
	case age < -proofLead.Seconds() || age > proofAge.Seconds():
		return badProof("the DPoP proof's iat is outside the accepted window: check the host's clock")
	case claims.JTI == "" || len(claims.JTI) > 200:
		return badProof("the DPoP proof needs a jti of 1 to 200 characters")
	}
	return i.rejectReplay("dpop "+cloud.String()+" "+claims.JTI, now, time.Unix(int64(claims.IAT), 0).Add(proofAge+time.Second),
		badProof("the DPoP proof was already used: sign a new one for each request"))
}

// sameURL compares two URLs, ignoring the host's case, a default port and the query.
func sameURL(a, b string) bool {
	u, errA := url.Parse(a)
	v, errB := url.Parse(b)
	if errA != nil || errB != nil || u.Scheme != v.Scheme {
		return false
	}
	port := map[string]string{"http": "80", "https": "443"}[u.Scheme]
	return strings.EqualFold(u.Hostname(), v.Hostname()) && cmp.Or(u.Port(), port) == cmp.Or(v.Port(), port) && u.Path == v.Path
}
