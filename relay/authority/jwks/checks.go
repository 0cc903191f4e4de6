package jwks

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Limits of a token.
const (
	maxTokenSize = 6 << 10
	maxKidLength = 128
	leeway       = 60 * time.Second // the allowed difference between the issuer's clock and the relay's
)

// keysUnavailable is the only code that is not the client's fault.
const keysUnavailable = "KEYS_UNAVAILABLE"

// check is one requirement on a token or proof. Its code is stable. Its text tells the
// host's owner what to do and never quotes the request.
type check struct {
	code   string
	passes func(ctx context.Context, e *tokenCheck) bool
	text   string
}

// accountChecks run in this order until one fails. Each may rely on the earlier ones.
var accountChecks = []check{
	{wire.ReasonProofMissing, proofSent, "this relay requires an account"}, // Authorize adds the command
	{"PROOF_BAD", proofRead, "the proof must be {token, certificate: {payload, sig}, cloud_sig}"},
	{"TOKEN_SIZE", accountSize, "the token is empty or over 6 KiB"},
	{"TOKEN_FORM", accountForm, "the token is not an access token in the compact form of a JWS"},
	{"TOKEN_CRIT", noExtensions, "the token asks for an extension that is not known here"},
	{"TOKEN_ALG", algorithmSupported, "the token must be signed with EdDSA or ES256, or with RS256 or PS256"},
	{"TOKEN_KID", keyNamed, "the token does not name its key in at most 128 characters"},
	{keysUnavailable, keysUsable, "the relay cannot get the keys of the accounts issuer; try again in a few minutes"},
	{"TOKEN_KEY", keyKnown, "the accounts issuer has no such key; get a fresh token and try again in a minute"},
	{"TOKEN_SIGNATURE", signatureValid, "the token is not signed by the key that it names"},
	{"TOKEN_ISSUER", issuerMatches, "the token is of another issuer than this relay's"},
	{"TOKEN_AUDIENCE", audienceMatches, "the token is not for this relay alone; ask for one with the relay's URL as its resource"},
	{"TOKEN_EXPIRED", notExpired, "the token is over; get a fresh one"},
	{"TOKEN_EARLY", notEarly, "the token is of the future; compare the clocks of the issuer and the relay"},
	{"TOKEN_LIFETIME", lifetimeAllowed, "the token must live for 15 minutes at most"},
	{"TOKEN_CLAIMS", accountClaims, "the token lacks one of exp, iat, sub, account, org, client_id and jti, or one is not fit to keep"},
	{"TOKEN_BINDING", boundToCloudKey, "the token is bound to another cloud key"},
	{"CERTIFICATE_BAD", certificateRead, "the certificate is not one of a cloud key"},
	{"CERTIFICATE_HOST", certificateHost, "the certificate is another host's"},
	{"CERTIFICATE_AUDIENCE", certificateAudience, "the certificate is for another relay; make one for this relay's URL"},
	{"CERTIFICATE_SIGNATURE", certificateSigned, "the certificate is not signed by the host key"},
	{"CLOUD_PROOF", cloudKeyHeld, "the cloud key has not signed this challenge"},
}

// tokenCheck holds the input of one verification and what the checks have parsed so far.
type tokenCheck struct {
	issuer         string
	audience       string
	extraAudiences []string
	now            time.Time
	keys           *keySet

	applicant relay.Applicant
	proof     proof
	rawToken  string
	token     token
	key       publicKey
	known     bool // the token's kid was found, and key is that key
	cert      *certificate
	deny      []relay.DenyEntry
}

func (a *Authority) newTokenCheck() *tokenCheck {
	return &tokenCheck{issuer: a.issuer, audience: a.audience, extraAudiences: a.extraAudiences, now: a.now(), keys: a.keys}
}

// firstFailed returns the first check that fails, or nil.
func firstFailed(ctx context.Context, checks []check, tc *tokenCheck) *check {
	for i := range checks {
		if !checks[i].passes(ctx, tc) {
			return &checks[i]
		}
	}
	return nil
}

func proofSent(_ context.Context, tc *tokenCheck) bool { return !isAbsent(tc.applicant.Proof) }

func proofRead(_ context.Context, tc *tokenCheck) (ok bool) {
	tc.proof, ok = readProof([]byte(tc.applicant.Proof))
	tc.rawToken = tc.proof.token
	return ok
}

func accountSize(_ context.Context, tc *tokenCheck) bool {
	return tc.rawToken != "" && len(tc.rawToken) <= maxTokenSize
}

// accountForm refuses tokens of another type, such as deny tokens. typ is a media type:
// case does not matter, and "application/" may be omitted (RFC 7515 §4.1.9).
func accountForm(_ context.Context, tc *tokenCheck) (ok bool) {
	tc.token, ok = readToken(tc.rawToken)
	typ := tc.token.header.typ
	subtype := strings.TrimPrefix(strings.ToLower(typ.value), "application/")
	typeAllowed := !typ.present || subtype == "jwt" || subtype == "at+jwt"
	return ok && typeAllowed
}

func noExtensions(_ context.Context, tc *tokenCheck) bool { return !tc.token.header.extended }

func algorithmSupported(_ context.Context, tc *tokenCheck) bool {
	_, ok := verifiers[tc.token.header.alg.value]
	return ok
}

func keyNamed(_ context.Context, tc *tokenCheck) bool { return validKid(tc.token.header.kid) }

func validKid(kid stringMember) bool {
	return kid.value != "" && wire.UTF16Len(kid.value) <= maxKidLength
}

// keysUsable looks up the token's key, fetching the key set if necessary, and reports
// whether the set is current.
func keysUsable(ctx context.Context, tc *tokenCheck) (usable bool) {
	tc.key, tc.known, usable = tc.keys.findKey(ctx, tc.token.header.kid.value)
	return usable
}

// keyKnown also requires that the key allows the token's algorithm, so that a token cannot
// choose how its key is used.
func keyKnown(_ context.Context, tc *tokenCheck) bool {
	return tc.known && tc.key.allowsAlgorithm(tc.token.header.alg.value)
}

func signatureValid(_ context.Context, tc *tokenCheck) bool {
	return tc.key.verifySignature(tc.token.header.alg.value, tc.token.signed, tc.token.sig)
}

func issuerMatches(_ context.Context, tc *tokenCheck) bool {
	return tc.token.claims.iss.value == tc.issuer
}

// audienceMatches requires the relay's URL once, and beside it only audiences that the operator listed.
func audienceMatches(_ context.Context, tc *tokenCheck) bool {
	aud := tc.token.claims.aud
	i := slices.Index(aud, tc.audience)
	return i >= 0 && !slices.Contains(aud[i+1:], tc.audience) && len(tc.unlistedAudiences()) == 0
}

func (tc *tokenCheck) unlistedAudiences() []string {
	return slices.DeleteFunc(slices.Clone(tc.token.claims.aud), func(aud string) bool {
		return aud == tc.audience || slices.Contains(tc.extraAudiences, aud)
	})
}

// The next three checks ignore missing or malformed dates, which the claims check rejects.

func notExpired(_ context.Context, tc *tokenCheck) bool {
	exp := tc.token.claims.exp
	return !exp.valid || tc.now.Before(exp.at.Add(leeway))
}

func notEarly(_ context.Context, tc *tokenCheck) bool {
	latest := tc.now.Add(leeway)
	c := tc.token.claims
	return !c.iat.at.After(latest) && !c.nbf.at.After(latest)
}

func lifetimeAllowed(_ context.Context, tc *tokenCheck) bool {
	c := tc.token.claims
	if !c.exp.valid || !c.iat.valid {
		return true // accountClaims reports these
	}
	life := c.exp.at.Sub(c.iat.at)
	return 0 < life && life <= relay.LongestSession
}

func accountClaims(_ context.Context, tc *tokenCheck) bool {
	return len(tc.token.claims.invalidClaims()) == 0
}

// invalidClaims returns the names of the claims of an account token that are missing or malformed.
func (c claims) invalidClaims() (names []string) {
	// RFC 9068 requires client_id and jti. Auth0's default profile has azp and no jti.
	isAuth0Profile := c.azp.present && !c.clientID.present && !c.jti.present
	for _, claim := range []struct {
		name  string
		valid bool
	}{
		{"exp", c.exp.valid}, {"iat", c.iat.valid}, {"nbf", c.nbf.valid || !c.nbf.present},
		{"sub", c.sub.isStorable()}, {"account", c.account.isStorable()}, {"org", c.org.isStorable()},
		{"client_id", c.clientName().isStorable()},
		{"jti", c.jti.isStorable() || isAuth0Profile},
	} {
		if !claim.valid {
			names = append(names, claim.name)
		}
	}
	return names
}

// clientName returns client_id, or azp if client_id is absent.
func (c claims) clientName() stringMember {
	if c.clientID.present {
		return c.clientID
	}
	return c.azp
}

func (c claims) hasValidDates() bool {
	if c.nbf.present && !c.nbf.valid {
		return false
	}
	return c.exp.valid && c.iat.valid
}

// parsedCertificate parses the certificate on first use. Several checks need it, starting
// with the token's binding to the cloud key.
func (tc *tokenCheck) parsedCertificate() certificate {
	if tc.cert == nil {
		c := readCertificate(tc.proof.payload, tc.proof.sig)
		tc.cert = &c
	}
	return *tc.cert
}

// boundToCloudKey checks that cnf.jkt names the certified cloud key. It leaves a malformed
// certificate to the next check.
func boundToCloudKey(_ context.Context, tc *tokenCheck) bool {
	jkt, c := tc.token.claims.jkt, tc.parsedCertificate()
	if !jkt.valid {
		return false
	}
	return !c.wellFormed || jkt.value == c.cloud.Thumbprint()
}

func certificateRead(_ context.Context, tc *tokenCheck) bool {
	return tc.parsedCertificate().wellFormed
}

func certificateHost(_ context.Context, tc *tokenCheck) bool {
	return tc.parsedCertificate().host == tc.applicant.Key
}

func certificateAudience(_ context.Context, tc *tokenCheck) bool {
	return tc.parsedCertificate().aud == tc.audience
}

func certificateSigned(_ context.Context, tc *tokenCheck) bool { return tc.parsedCertificate().signed }

// cloudKeyHeld checks that the cloud key signed the challenge, which a thief of the token
// and certificate cannot do.
func cloudKeyHeld(_ context.Context, tc *tokenCheck) bool {
	return wire.VerifyCloudProof(tc.parsedCertificate().cloud, tc.proof.cloudSig, tc.applicant.Challenge, tc.applicant.Key, tc.audience)
}
