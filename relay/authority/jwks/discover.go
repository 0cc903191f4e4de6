package jwks

import (
	"cmp"
	"context"
	"encoding/json/jsontext"
	"errors"
	"net/url"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

const (
	maxMetadataSize = 256 << 10
	maxKeysURL      = 2048
)

const (
	errNoMetadata     = fetchError("the issuer has no discovery document: check MBX_RELAY_ISSUER, or set MBX_RELAY_JWKS_URL")
	errIssuerMismatch = fetchError("the discovery document names a different issuer: " +
		"set MBX_RELAY_ISSUER to its issuer value exactly, including any trailing slash")
	errIssuerSlash = fetchError("the discovery document's issuer differs from MBX_RELAY_ISSUER only in a trailing slash: add or remove it")
	errNoKeysURL   = fetchError("the discovery document has no jwks_uri: set MBX_RELAY_JWKS_URL")
	errBadKeysURL  = fetchError("the discovery document's jwks_uri is not allowed: " +
		"it must be an https URL without credentials or a fragment, and on loopback only if the issuer is")
)

// fetchKeys returns the issuer's keys, and their URL if it came from discovery.
//
// Every fetch starts at the configured URL and repeats discovery, so a jwks_uri that
// moves is followed even while the old one still responds. The last discovered URL is
// used on its own only during an outage of the steps that lead to it.
func (s *keySet) fetchKeys(ctx context.Context) (keys map[string]publicKey, discovered string, err error) {
	search, cancel := context.WithTimeout(ctx, fetchTimeout) // for all steps but the last
	defer cancel()
	keys, err = s.fetcher.getKeySet(search, s.url)
	if err == nil || !s.discover {
		return keys, "", err
	}
	if isNoKeySet(err) || errors.As(err, new(challengeError)) {
		first := err
		if discovered, err = s.fetcher.discoverKeysURL(search, s.issuer); errors.Is(err, errNoMetadata) {
			err = fetchError("no key set at the default URL ("+first.Error()+"), and ") + errNoMetadata
		}
	}
	if last := s.lastDiscovered(); isOutage(err) && last != "" {
		discovered, err = last, nil
	}
	if err != nil {
		return nil, "", err
	}
	keys, err = s.fetcher.getKeySet(ctx, discovered)
	if isNoKeys(err) {
		return nil, discovered, err
	}
	return keys, discovered, inStep("discovered jwks_uri", err)
}

// checkIssuerSlash returns an error if a discovery document differs from the configured issuer only in
// a final slash. The keys are found either way, but every token would be refused. No other result of
// discovery matters to a relay that has found its keys, and an issuer on another host is not contacted.
func (s *keySet) checkIssuerSlash(ctx context.Context) error {
	if !sameHost(s.issuer, s.url) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	if _, err := s.fetcher.discoverKeysURL(ctx, s.issuer); errors.Is(err, errIssuerSlash) {
		return err
	}
	return nil
}

func sameHost(a, b string) bool {
	first, errFirst := url.Parse(a)
	second, errSecond := url.Parse(b)
	return errFirst == nil && errSecond == nil && strings.EqualFold(first.Host, second.Host)
}

func (s *keySet) lastDiscovered() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.discovered
}

func (f *fetcher) getKeySet(ctx context.Context, address string) (map[string]publicKey, error) {
	doc, err := f.getDocument(ctx, address, maxKeySetSize)
	if err != nil {
		return nil, err
	}
	return readKeySet(doc)
}

// isNoKeySet reports whether a server responded with something other than a key set.
// Servers report an unknown path in many ways: 404, 403, a redirect to a login page, or 200
// with their home page. It is false for a key set that was found but rejected.
func isNoKeySet(err error) bool {
	var t fetchError
	return errors.As(err, &t) && !isOutage(err) && !isNoKeys(err) && !slices.Contains([]fetchError{errTooManyKeys, errDuplicateKid, errPrivateKey}, t)
}

// discoverKeysURL returns the jwks_uri of the first valid discovery document.
// Without one, it reports the first invalid document, or else an outage.
func (f *fetcher) discoverKeysURL(ctx context.Context, issuer string) (string, error) {
	var invalid, down error
	for _, address := range metadataURLs(issuer) {
		doc, err := f.getDocument(ctx, address, maxMetadataSize)
		switch {
		case err == nil:
			keysURL, err := readMetadata(doc, issuer)
			if err == nil {
				return keysURL, nil
			}
			if invalid == nil && !errors.Is(err, errNoMetadata) {
				invalid = err
			}
		case errors.Is(err, context.Canceled):
			return "", err
		case down == nil && isOutage(err):
			down = outageError{inStep("discovery document", err)}
		case invalid == nil && errors.As(err, new(tooLargeError)):
			invalid = inStep("discovery document", err)
		}
	}
	return "", cmp.Or(invalid, down, error(errNoMetadata))
}

// metadataURLs lists where an issuer may publish its discovery document. OpenID
// Connect appends the well-known path to the issuer, and RFC 8414 inserts it before
// the issuer's path. Some servers use either name in the other position.
func metadataURLs(issuer string) []string {
	const openID, oauth = "/.well-known/openid-configuration", "/.well-known/oauth-authorization-server"
	u, err := url.Parse(issuer)
	if err != nil {
		return nil
	}
	origin, path := u.Scheme+"://"+u.Host, strings.TrimRight(u.EscapedPath(), "/")
	if path == "" {
		return []string{origin + openID, origin + oauth}
	}
	return []string{origin + path + openID, origin + oauth + path, origin + path + oauth, origin + openID + path}
}

// readMetadata returns the jwks_uri of a discovery document. It returns errNoMetadata
// if doc is not a discovery document at all.
func readMetadata(doc []byte, issuer string) (string, error) {
	var m struct {
		Issuer  jsontext.Value `json:"issuer"`
		JWKSURI jsontext.Value `json:"jwks_uri"`
	}
	if !decodeObject(doc, &m) || m.Issuer == nil {
		return "", errNoMetadata
	}
	keysURL := readString(m.JWKSURI).value
	switch {
	case readString(m.Issuer).value+"/" == issuer, readString(m.Issuer).value == issuer+"/":
		return "", errIssuerSlash
	case readString(m.Issuer).value != issuer:
		return "", errIssuerMismatch
	case keysURL == "":
		return "", errNoKeysURL
	case !allowedKeysURL(keysURL, issuer):
		return "", errBadKeysURL
	}
	return keysURL, nil
}

// allowedKeysURL reports whether an issuer may name this jwks_uri. It may be on another
// host, but a remote issuer cannot point the relay at a loopback address.
func allowedKeysURL(address, issuer string) bool {
	return len(address) <= maxKeysURL && display.Printable(address) && checkURL("key set", address) == nil &&
		(!onLoopback(address) || onLoopback(issuer))
}

func onLoopback(address string) bool {
	u, err := url.Parse(address)
	return err == nil && netutil.IsLoopback(u.Hostname())
}

// inStep prefixes a fetchError with the step that caused it. Other errors are unchanged.
func inStep(step string, err error) error {
	if t, ok := errors.AsType[fetchError](err); ok {
		return fetchError(step+": ") + t
	}
	return err
}
