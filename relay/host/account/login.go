package account

import (
	"context"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// clientID is the OAuth client ID that every host uses before it is enrolled.
const clientID = "agentmbx-cli"

// Errors that Login returns when the user does not approve the sign-in.
var (
	errDenied  = errors.New("the sign-in was denied: run agentmbx login --base-url URL again if that was a mistake")
	errExpired = errors.New("the code expired before it was approved: run agentmbx login --base-url URL again")
)

// Prompt holds the page that the user must open and the code to enter there. Its text comes
// from the issuer.
type Prompt struct {
	Page     string    // where to enter the code
	Complete string    // Page with the code filled in, or ""
	Code     string    //
	Expires  time.Time // when the code expires
}

// LoginOptions configures [Login].
type LoginOptions struct {
	Home string
	Base string // the issuer's URL; see ParseBase
	Host string
	Key  wire.PrivateKey

	// By default, the cloud key is replaced only if the issuer refuses it and accepts a new one.
	NewKey  bool // do not try the current key
	KeepKey bool // never replace it; overrides NewKey

	// Show displays the prompt to the user. It must not wait for the approval.
	Show func(Prompt) error

	// Noted is called with the reason if the session could not be revoked.
	Noted func(text string)

	Transport http.RoundTripper                                // nil means a new transport
	Now       func() time.Time                                 // nil means time.Now
	Wait      func(ctx context.Context, d time.Duration) error // replaces the timer in tests; may be nil
}

// Login signs a host in at an issuer (RFC 8628), enrols its cloud key and stores
// the result. It revokes the session that the sign-in created before it returns, even
// after an error or cancellation. A failure to revoke goes to Noted and is not an error.
func Login(ctx context.Context, o LoginOptions) (Record, error) {
	base, err := ParseBase(o.Base)
	if err != nil {
		return Record{}, err
	}
	c := newIssuerClient(o.Transport, o.Now)
	if o.Transport == nil {
		defer c.close()
	}
	if o.Wait == nil {
		o.Wait = backoff.Sleep
	}
	// Create the key first, so that the user does not approve a sign-in that cannot be stored.
	cloud, err := loadOrCreateCloudKey(o.Home)
	if err != nil {
		return Record{}, err
	}
	body, err := runDeviceFlow(ctx, c, base, o)
	if err != nil {
		return Record{}, err
	}
	bearer, err := parseAccessToken("sign in", body, "Bearer")
	if bearer != "" {
		defer func() {
			if err := signOut(ctx, c, base, bearer, o); err != nil && o.Noted != nil {
				o.Noted(err.Error())
			}
		}()
	}
	if err != nil {
		return Record{}, err
	}
	r, err := enrolOrReplaceKey(ctx, c, base, bearer, cloud, o)
	if err != nil {
		return Record{}, err
	}
	return r, r.writeFile(o.Home)
}

// enrolOrReplaceKey enrols cloud, or a new key if cloud was revoked or belongs to another host.
func enrolOrReplaceKey(ctx context.Context, c *issuerClient, base, bearer string, cloud wire.PrivateKey, o LoginOptions) (Record, error) {
	if o.KeepKey || !o.NewKey {
		r, err := enrolCloudKey(ctx, c, base, bearer, cloud, o)
		status := issuerError(err).Status
		refused := status == http.StatusForbidden || status == http.StatusConflict
		if o.KeepKey || !refused {
			return r, err
		}
	}
	cloud, err := wire.GenerateKey()
	if err != nil {
		return Record{}, err
	}
	r, err := enrolCloudKey(ctx, c, base, bearer, cloud, o)
	if err != nil {
		return Record{}, err
	}
	if err := homefile.Write(filepath.Join(o.Home, KeyFile), wire.FormatKeyFile(cloud)); err != nil {
		return Record{}, fmt.Errorf("store %s: %w", KeyFile, err)
	}
	return r, nil
}

const (
	signOutTimeout = 5 * time.Second // for all attempts
	signOutTries   = 3
	pollGrace      = 2 * time.Second
)

// signOut revokes the session of bearer, even if ctx is cancelled.
func signOut(ctx context.Context, c *issuerClient, base, bearer string, o LoginOptions) error {
	const what = "revoke the session"
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeouts.Of(signOutTimeout))
	defer cancel()
	for try := 1; ; try++ {
		body, err := c.postJSON(ctx, what, base+"/revoke-session", bearer, map[string]string{"token": bearer})
		var result struct {
			Status *bool `json:"status"`
		}
		switch {
		case err == nil && wire.Decode(body, &result) == nil && result.Status != nil && !*result.Status:
			return fmt.Errorf("%s: the issuer reported that it kept the session", what)
		case try > 1 && issuerError(err).Status == http.StatusUnauthorized:
			return nil // An earlier attempt succeeded, but its response was lost.
		case errors.Is(err, context.DeadlineExceeded):
			return fmt.Errorf("%s: no response within %s", what, signOutTimeout)
		case !isTemporary(err) || try == signOutTries || o.Wait(ctx, time.Second) != nil:
			return err
		}
	}
}

// Defaults and limits for the times that an issuer specifies in the device flow.
const (
	defaultPollInterval = 5 * time.Second // also the increase after slow_down
	maxPollInterval     = time.Minute
	defaultCodeLifetime = 10 * time.Minute
	maxCodeLifetime     = time.Hour
)

// runDeviceFlow runs the device flow, in which the user approves this host in a browser. It
// returns the token response.
func runDeviceFlow(ctx context.Context, c *issuerClient, base string, o LoginOptions) ([]byte, error) {
	const what = "sign in"
	useJSON := false
	post := func(ctx context.Context, path string, form url.Values) (body []byte, err error) {
		send := func(asJSON bool) ([]byte, error) {
			return c.sendRequest(ctx, request{operation: what, url: base + path, form: form, asJSON: asJSON})
		}
		if useJSON {
			return send(true)
		}
		body, useJSON, err = formOrJSON(send)
		return body, err
	}
	body, err := post(ctx, "/device/code", url.Values{
		"client_id": {clientID}, "host": {o.Host}, "host_fingerprint": {o.Key.Public().Fingerprint()},
	})
	if issuerError(err).Status == http.StatusNotFound {
		return nil, fmt.Errorf("%w: check that the URL includes the issuer's base path, such as /api/auth, and that the issuer supports the device flow", err)
	}
	if err != nil {
		return nil, err
	}
	var a struct {
		Device   jsontext.Value `json:"device_code"`
		Code     jsontext.Value `json:"user_code"`
		Page     jsontext.Value `json:"verification_uri"`
		Complete jsontext.Value `json:"verification_uri_complete"`
		Expires  jsontext.Value `json:"expires_in"`
		Interval jsontext.Value `json:"interval"`
	}
	if wire.Decode(body, &a) != nil || client.JSONString(a.Device) == "" || client.JSONString(a.Code) == "" {
		return nil, fmt.Errorf("%s: %w", what, errBadResponse)
	}
	p := Prompt{Page: client.JSONString(a.Page), Complete: client.JSONString(a.Complete), Code: sanitise(client.JSONString(a.Code))}
	if !validPageURL(p.Page) {
		return nil, fmt.Errorf("%s: the issuer's verification_uri is not an http or https URL: ask its operator to fix it", what)
	}
	if !validPageURL(p.Complete) {
		p.Complete = ""
	}
	p.Expires = c.now().Add(clampSeconds(jsonNumber(a.Expires), defaultCodeLifetime, maxCodeLifetime))
	interval := clampSeconds(jsonNumber(a.Interval), defaultPollInterval, maxPollInterval)
	if err := o.Show(p); err != nil {
		return nil, err
	}
	// A poll in flight may have created a session. After a cancellation, wait briefly
	// for its response, so that the session can be revoked.
	pollCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(timeouts.Of(pollGrace), cancel) })()
	expired := errExpired
	for wait := interval; ; {
		if err := o.Wait(ctx, wait); err != nil {
			return nil, err
		}
		if !c.now().Before(p.Expires) {
			return nil, expired
		}
		body, err := post(pollCtx, "/device/token", url.Values{
			"grant_type":  {"urn:ietf:params:oauth:grant-type:device_code"},
			"device_code": {client.JSONString(a.Device)}, "client_id": {clientID},
		})
		if expired = errExpired; netutil.IsCloudflare(err) {
			expired = fmt.Errorf("%w; %w", err, errExpired)
		}
		if isTemporary(err) {
			wait = min(max(wait, time.Second)*2, maxPollInterval) // keep polling, since the user may be entering the code
			continue
		}
		switch issuerError(err).Code {
		case "authorization_pending":
		case "slow_down":
			interval += defaultPollInterval
		case "access_denied":
			return nil, errDenied
		case "expired_token":
			return nil, errExpired
		default:
			return body, err
		}
		wait = interval
	}
}

// isTemporary reports whether the same request may succeed later.
func isTemporary(err error) bool {
	switch e := issuerError(err); e.Code {
	case "", "server_error", "temporarily_unavailable": // RFC 6749
		return errors.Is(err, errUnreachable) ||
			e.Status >= 500 || e.Status == http.StatusTooManyRequests || e.Status == http.StatusRequestTimeout
	}
	return false
}

// clampSeconds converts n seconds to a duration of at most limit. It returns fallback if n
// is not positive.
func clampSeconds(n int64, fallback, limit time.Duration) time.Duration {
	if n <= 0 {
		return fallback
	}
	return min(time.Duration(min(n, 1<<30))*time.Second, limit)
}

// enrolCloudKey registers the cloud key with the issuer. It sends a certificate signed by
// the host key and a proof that it has the cloud key.
func enrolCloudKey(ctx context.Context, c *issuerClient, base, bearer string, cloud wire.PrivateKey, o LoginOptions) (Record, error) {
	const what = "enrol this host at the issuer"
	host := o.Key.Public().String()
	body, err := c.postJSON(ctx, what, base+"/v1/host/enrolments/challenge", bearer, map[string]string{
		"host_name": o.Host, "host_pub": host, "cloud_pub": cloud.Public().String(),
	})
	if issuerError(err).Status == http.StatusNotFound {
		return Record{}, fmt.Errorf("%w: ask the issuer's operator to add the /v1/host/enrolments endpoints", err)
	}
	if err != nil {
		return Record{}, err
	}
	var challenge struct {
		Nonce jsontext.Value `json:"nonce"`
	}
	if wire.Decode(body, &challenge) != nil || !isLabel(client.JSONString(challenge.Nonce)) {
		return Record{}, fmt.Errorf("%s: %w", what, errBadResponse)
	}
	nonce := client.JSONString(challenge.Nonce)
	payload, sig := wire.MakeCloudCertificate(o.Key, cloud.Public(), base, c.now())
	body, err = c.postJSON(ctx, what, base+"/v1/host/enrolments", bearer, map[string]any{
		"host_name": o.Host, "host_pub": host, "nonce": nonce,
		"certificate": encodeCertificate(payload, sig),
		"proof":       wire.SignCloudProof(cloud, nonce, o.Key.Public(), base),
	})
	if err != nil {
		return Record{}, err
	}
	var a struct {
		HostID    jsontext.Value `json:"host_id"`
		ClientID  jsontext.Value `json:"client_id"`
		Token     jsontext.Value `json:"token_endpoint"`
		JWKS      jsontext.Value `json:"jwks_uri"`
		Resources struct {
			API   jsontext.Value `json:"api"`
			Relay jsontext.Value `json:"relay"`
		} `json:"resources"`
	}
	if wire.Decode(body, &a) != nil {
		return Record{}, fmt.Errorf("%s: %w", what, errBadResponse)
	}
	r := Record{
		V: 1, Base: base, HostID: client.JSONString(a.HostID), ClientID: client.JSONString(a.ClientID), TokenEndpoint: client.JSONString(a.Token), JWKSURI: client.JSONString(a.JWKS),
		Resources: Resources{API: client.JSONString(a.Resources.API), Relay: client.JSONString(a.Resources.Relay)},
	}
	if url, err := client.ParseURL(r.Resources.Relay); err == nil {
		r.Resources.Relay = url
	}
	if err := r.validate(nil); err != nil {
		return Record{}, fmt.Errorf("%s: invalid response: %w: ask the issuer's operator to fix it", what, err)
	}
	return r, nil
}
