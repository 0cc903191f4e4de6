package alert

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// serviceReply is the meaning of a response in the service's own format. The zero value
// means that something else responded, such as a proxy, a sign-in page or a load balancer.
type serviceReply struct {
	accepted   bool          // the service confirmed the part
	permanent  bool          // the service rejected it permanently
	blocked    bool          // a firewall stopped the request, whatever the status; a retry is safe
	message    string        // the service's explanation
	retryAfter time.Duration // the wait that the service requested
}

// classifyResponse returns nil if the response confirms the part, and a *SendError otherwise.
func (c *httpChannel) classifyResponse(a response) error {
	var r serviceReply
	if a.complete {
		r = c.parseResponse(a.status, a.body)
	}
	text := "the server returned " + statusText(a.status)
	if r.message != "" {
		text += ": " + c.secrets.hideSecrets(oneLine(r.message))
	} else if a.hint != "" {
		text += ": " + a.hint
	}
	switch s := a.status; {
	case s == http.StatusTooManyRequests, r.blocked:
		e := notSent(text)
		e.RetryAfter = min(max(r.retryAfter, parseRetryAfter(a.header, c.options.Now)), maxRetryAfter)
		return e
	case s/100 == 2 && r.accepted:
		return nil
	case s/100 == 2 && !a.complete:
		return doubtful(text + ", but the response is incomplete or too long")
	case s/100 == 2:
		return doubtful(text + ", but did not confirm the message")
	case s == http.StatusMovedPermanently, s == http.StatusTemporaryRedirect, s == http.StatusPermanentRedirect:
		return notSent(text + ": redirects are not followed, so set url to the new address")
	case s/100 == 3: // a server may send 302 or 303 after it has accepted a POST
		return doubtful(text + ": redirects are not followed, and the message may have been accepted")
	case s == http.StatusRequestTimeout, s == http.StatusConflict: // 409 may mean that the message already exists
		return doubtful(text)
	case s/100 == 4 && r.permanent:
		return fatal(text)
	case s/100 == 4:
		return notSent(text)
	}
	return doubtful(text)
}

// isPermanentStatus reports whether a status means that the destination does not exist or
// may not be written to. Use it only for responses from the service itself, because a proxy
// may return 404 while the server starts.
func isPermanentStatus(status int) bool {
	switch status {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusGone:
		return true
	}
	return false
}

func statusText(n int) string { return strings.TrimSpace(fmt.Sprintf("%d %s", n, http.StatusText(n))) }

// maxRetryAfter limits the wait that a service can request.
const maxRetryAfter = time.Hour

// parseRetryAfter returns the wait in a Retry-After header, which has seconds or a date. It
// returns 0 for anything else.
func parseRetryAfter(h http.Header, now func() time.Time) time.Duration {
	s := strings.TrimSpace(h.Get("Retry-After"))
	if n, err := strconv.ParseUint(s, 10, 64); err == nil || errors.Is(err, strconv.ErrRange) {
		return time.Duration(min(n, uint64(maxRetryAfter/time.Second))) * time.Second
	}
	at, err := http.ParseTime(s)
	if err != nil {
		return 0
	}
	from, err := http.ParseTime(h.Get("Date")) // measure from the server's clock
	if err != nil {
		from = now()
	}
	return min(max(at.Sub(from), 0), maxRetryAfter)
}

// retryAfterSeconds converts seconds to a duration between 0 and maxRetryAfter.
func retryAfterSeconds(n float64) time.Duration {
	return time.Duration(min(max(n, 0), maxRetryAfter.Seconds()) * float64(time.Second)).Round(time.Millisecond)
}

// secrets lists strings that no error may contain, even if a response echoes them.
type secrets []string

// hideSecrets returns s, or a placeholder if s contains part of a secret.
func (s secrets) hideSecrets(text string) string {
	for _, secret := range s {
		piece := min(12, len(secret))
		for i := 0; piece > 0 && i+piece <= len(secret); i++ {
			if strings.Contains(text, secret[i:i+piece]) {
				return "(response hidden: it contains a secret)"
			}
		}
	}
	return text
}
