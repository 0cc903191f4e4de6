package jwks

import (
	"bytes"
	"context"
	"encoding/json/jsontext"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxDenyListSize limits a fetched deny list. The server limits the size of a pushed one.
const maxDenyListSize = 1 << 20

// denyType is the typ header of a deny token.
const denyType = "mbx-deny+jwt"

// denyChecks run in this order until one fails.
var denyChecks = []check{
	{"TOKEN_SIZE", denySize, "the deny token is empty or over 1 MiB"},
	{"TOKEN_FORM", denyForm, "the deny token is not a JWS in compact form with the type mbx-deny+jwt"},
	{"TOKEN_CRIT", noExtensions, "the deny token asks for an extension that is not known here"},
	{"TOKEN_ALG", algorithmSupported, "the deny token must be signed with EdDSA or ES256, or with RS256 or PS256"},
	{"TOKEN_KID", keyNamed, "the deny token does not name its key in at most 128 characters"},
	{keysUnavailable, keysUsable, "the relay cannot get the keys of the accounts issuer; try again in a few minutes"},
	{"TOKEN_KEY", keyKnown, "the accounts issuer has no such key; publish it and try again in a minute"},
	{"TOKEN_SIGNATURE", signatureValid, "the deny token is not signed by the key that it names"},
	{"TOKEN_ISSUER", issuerMatches, "the deny token is of another issuer than this relay's"},
	{"TOKEN_AUDIENCE", audienceMatches, "the deny token is not for this relay alone"},
	{"TOKEN_EXPIRED", denyNotExpired, "the deny token is over; sign a fresh one"},
	{"TOKEN_EARLY", notEarly, "the deny token is of the future; compare the clocks of the issuer and the relay"},
	{"TOKEN_CLAIMS", denyClaims, "the deny token needs exp and iat in seconds and a jti of at most 200 printable characters"},
	{"DENY_ENTRIES", denyEntries, "each entry of deny needs a host_fp or a client_id, and its reason and until must be as the protocol says"},
}

// denyErrorKind returns the kind of error for a failed check of a deny token.
func denyErrorKind(code string) relay.Kind {
	switch code {
	case "TOKEN_ALG", "TOKEN_KID", "TOKEN_KEY", "TOKEN_SIGNATURE", "TOKEN_ISSUER", "TOKEN_AUDIENCE":
		return relay.Unauthorized
	case keysUnavailable:
		return relay.Unavailable
	}
	return relay.BadRequest
}

func denySize(_ context.Context, tc *tokenCheck) bool {
	return tc.rawToken != "" && len(tc.rawToken) <= maxDenyListSize
}

func denyForm(_ context.Context, tc *tokenCheck) (ok bool) {
	tc.token, ok = readToken(tc.rawToken)
	return ok && tc.token.header.typ.value == denyType
}

// denyNotExpired allows no leeway, because the relay may forget a list's ID at exp and must
// not apply the list twice.
func denyNotExpired(_ context.Context, tc *tokenCheck) bool {
	exp := tc.token.claims.exp
	return !exp.valid || tc.now.Before(exp.at)
}

func denyClaims(_ context.Context, tc *tokenCheck) bool {
	return tc.token.claims.hasValidDates() && tc.token.claims.jti.isStorable()
}

func denyEntries(_ context.Context, tc *tokenCheck) bool {
	doc := tc.token.claims.deny
	var all []jsontext.Value
	if doc.Kind() != '[' || wire.Decode(doc, &all) != nil {
		return false
	}
	tc.deny = make([]relay.DenyEntry, 0, len(all))
	for _, raw := range all {
		entry, ok := readEntry(raw)
		if !ok {
			return false
		}
		tc.deny = append(tc.deny, entry)
	}
	return true
}

// readEntry parses a deny entry. It rejects the entry if any member is invalid, because
// ignoring a member would deny more hosts than intended.
func readEntry(doc jsontext.Value) (relay.DenyEntry, bool) {
	var m struct {
		HostFP   jsontext.Value `json:"host_fp"`
		ClientID jsontext.Value `json:"client_id"`
		Reason   jsontext.Value `json:"reason"`
		Until    jsontext.Value `json:"until"`
	}
	if !decodeObject(doc, &m) {
		return relay.DenyEntry{}, false
	}
	fp, client, reason := readString(m.HostFP), readString(m.ClientID), readString(m.Reason)
	until, ok := readUntil(m.Until)
	namesHost := fp.present || client.present
	badFingerprint := fp.present && !isFingerprint(fp.value)
	badClient := client.present && !client.isStorable()
	badReason := reason.present && !reason.valid
	if !ok || !namesHost || badFingerprint || badClient || badReason {
		return relay.DenyEntry{}, false
	}
	return relay.DenyEntry{HostFP: fp.value, ClientID: client.value, Reason: wire.TruncateUTF16(reason.value, maxTextLength), Until: until}, true
}

func isFingerprint(s string) bool {
	fp, err := wire.ParseFingerprint(s)
	return err == nil && fp == s
}

// readUntil parses whole Unix seconds or a wire timestamp. It returns the zero time if the
// member is absent.
func readUntil(v jsontext.Value) (time.Time, bool) {
	switch v.Kind() {
	case '0':
		d := readDate(v)
		return d.at, d.whole
	case '"':
		at, err := wire.ParseTime(readString(v).value)
		return at, err == nil && at.Unix() > 0
	}
	return time.Time{}, v == nil
}

// denyListFetcher fetches the deny list and tracks which version has been applied.
type denyListFetcher struct {
	url     string
	fetcher *fetcher

	mu      sync.Mutex
	pending listVersion // returned by fetchList, but not yet applied
	applied listVersion // the last version passed to markApplied
}

// listVersion identifies a fetched deny list.
type listVersion struct {
	hash [32]byte
	etag string
}

const (
	errUnexpected304 = fetchError("the server returned HTTP 304 to a request without an ETag")
	errEmptyList     = fetchError("the response is empty")
)

func (d *denyListFetcher) fetchList(ctx context.Context) (string, error) {
	if d.url == "" {
		return "", nil
	}
	d.mu.Lock()
	etag := d.applied.etag
	d.mu.Unlock()
	got, err := d.fetcher.get(ctx, d.url, etag, maxDenyListSize)
	token := string(bytes.TrimSpace(got.body))
	if err == nil && got.status == http.StatusNotModified && etag != "" {
		return "", nil
	}
	if err == nil {
		err = listError(got.status, token)
	}
	if err != nil {
		return "", fmt.Errorf("fetch the deny list: %w", err)
	}
	list := listVersion{hash: wire.Hash([]byte(token)), etag: sanitiseETag(got.etag)}
	d.mu.Lock()
	defer d.mu.Unlock()
	if list.hash == d.applied.hash {
		d.applied = list
		return "", nil
	}
	d.pending = list
	return token, nil
}

// listError returns an error unless a response contains a deny list.
func listError(status int, token string) error {
	switch {
	case status == http.StatusNotModified:
		return errUnexpected304
	case status != http.StatusOK:
		return badStatus(status)
	case token == "":
		return errEmptyList
	}
	return nil
}

// sanitiseETag returns etag if it is safe to send in a header. Otherwise it returns "", and
// the list is downloaded each time.
func sanitiseETag(etag string) string {
	if len(etag) > 1<<10 || strings.ContainsFunc(etag, func(r rune) bool { return r < ' ' || r > '~' }) {
		return ""
	}
	return etag
}

func (d *denyListFetcher) markApplied(token string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.pending.hash == wire.Hash([]byte(token)) {
		d.applied, d.pending = d.pending, listVersion{}
	}
}
