package netutil

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
)

// cloudflareError is a refusal by Cloudflare. Its text is the same each time that it repeats.
type cloudflareError string

func (e cloudflareError) Error() string { return string(e) }

const (
	errChallenged = cloudflareError("Cloudflare sent a bot challenge: the operator must turn off Bot Fight Mode and other challenges for this domain")
	errBlocked    = cloudflareError("Cloudflare blocked the request: the operator must exempt this domain from the rule shown in Cloudflare's Security Events")

	// maxBlockPage is how much of a response is searched for the marks of a block page.
	maxBlockPage = 16 << 10
)

// CheckCloudflare returns an error with a next step if res is Cloudflare's bot challenge or
// block page. The destination did not receive the request, so the response's status says
// nothing about it. In either case, res.Body can still be read in full, and must be closed.
func CheckCloudflare(res *http.Response) error {
	if res.Header.Get("Cf-Mitigated") == "challenge" {
		return errChallenged
	}
	if res.StatusCode != http.StatusForbidden || !strings.EqualFold(res.Header.Get("Server"), "cloudflare") {
		return nil
	}
	// Cloudflare also sets the Server header of the destination's own 403, so the body decides.
	body := bufio.NewReaderSize(res.Body, maxBlockPage)
	res.Body = bufferedBody{body, res.Body}
	start, _ := body.Peek(maxBlockPage) // the caller's read fails with the same error
	return checkBlockPage(start)
}

// IsCloudflare reports whether err is or wraps an error of [CheckCloudflare].
func IsCloudflare(err error) bool { return errors.As(err, new(cloudflareError)) }

type bufferedBody struct {
	io.Reader
	io.Closer
}

// checkBlockPage recognises Cloudflare's pages in JSON, plain text and HTML. The request's
// Accept header selects the format.
func checkBlockPage(body []byte) error {
	var problem struct {
		FromCloudflare bool `json:"cloudflare_error"`
	}
	isJSON := json.Unmarshal(body, &problem) == nil
	switch {
	case isJSON && !problem.FromCloudflare:
		return nil
	case bytes.Contains(body, []byte("<title>Just a moment")):
		return errChallenged
	case isJSON, bytes.HasPrefix(body, []byte("error code: 1")):
		return errBlocked
	case bytes.Contains(body, []byte("cf-error-details")), bytes.Contains(body, []byte("| Cloudflare</title>")):
		return errBlocked
	}
	return nil
}
