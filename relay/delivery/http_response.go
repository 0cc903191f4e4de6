package delivery

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// serviceReply is what an answer says in the platform's own words. The zero value is an
// answer of somebody else: a proxy, a sign-in page, a load balancer.
type serviceReply struct {
	accepted   bool          // it has the part
	permanent  bool          // it refused, and always will
	blocked    bool          // a firewall stopped the request, whatever the status; a retry is safe
	message    string        // its reason
	retryAfter time.Duration // before the next try
}

// classifyResponse is nil for an answer that confirms the part, else what it proves.
func (p *httpChannel) classifyResponse(a response) error {
	var r serviceReply
	if a.complete {
		r = p.parseResponse(a.status, a.body)
	}
	text := "the server returned " + statusText(a.status)
	if r.message != "" {
		text += ": " + p.secrets.hideSecrets(oneLine(r.message))
	} else if a.hint != "" {
		text += ": " + a.hint
	}
	switch s := a.status; {
	case s == http.StatusTooManyRequests, r.blocked:
		e := notSent(text)
		e.RetryAfter = min(max(r.retryAfter, parseRetryAfter(a.header, p.options.Now)), maxRetryAfter)
		return e
	case s/100 == 2 && r.accepted:
		return nil
	case s/100 == 2 && !a.complete:
		return doubtful(text + ", but the response is incomplete or too long")
	case s/100 == 2:
		return doubtful(text + ", but did not confirm the message")
	case s == http.StatusMovedPermanently, s == http.StatusTemporaryRedirect, s == http.StatusPermanentRedirect:
		return notSent(text + ": redirects are not followed, so set url to the new address")
	case s/100 == 3: // 302 and 303 are also how a page answers that took a form
		return doubtful(text + ": redirects are not followed, and the message may have been accepted")
	case s == http.StatusRequestTimeout, s == http.StatusConflict: // 409: it may be there already
		return doubtful(text)
	case s/100 == 4 && r.permanent:
		return fatal(text)
	case s/100 == 4:
		return notSent(text)
	}
	return doubtful(text)
}

// isPermanentStatus reports whether a status says that the place, or the right to write there,
// is not there. It counts only from the platform itself: a proxy says 404 while a
// server starts.
func isPermanentStatus(status int) bool {
	switch status {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusGone:
		return true
	}
	return false
}

func statusText(n int) string { return strings.TrimSpace(fmt.Sprintf("%d %s", n, http.StatusText(n))) }

// maxRetryAfter bounds how long a platform may have us wait.
const maxRetryAfter = time.Hour

// parseRetryAfter reads the header of that name: seconds or a date. Anything else is 0.
func parseRetryAfter(h http.Header, now func() time.Time) time.Duration {
	s := strings.TrimSpace(h.Get("Retry-After"))
	if n, err := strconv.ParseUint(s, 10, 64); err == nil || errors.Is(err, strconv.ErrRange) {
		return time.Duration(min(n, uint64(maxRetryAfter/time.Second))) * time.Second
	}
	at, err := http.ParseTime(s)
	if err != nil {
		return 0
	}
	from, err := http.ParseTime(h.Get("Date")) // by the clock that the date is of
	if err != nil {
		from = now()
	}
	return min(max(at.Sub(from), 0), maxRetryAfter)
}

// retryAfterSeconds is a wait as JSON has it, bounded.
func retryAfterSeconds(n float64) time.Duration {
	return time.Duration(min(max(n, 0), maxRetryAfter.Seconds()) * float64(time.Second)).Round(time.Millisecond)
}

// secrets are what no error may repeat, not even when an answer does.
type secrets []string

// hideSecrets is s unless it repeats a piece of a secret.
func (all secrets) hideSecrets(s string) string {
	for _, secret := range all {
		piece := min(12, len(secret))
		for i := 0; piece > 0 && i+piece <= len(secret); i++ {
			if strings.Contains(s, secret[i:i+piece]) {
				return "(response hidden: it contains a secret)"
			}
		}
	}
	return s
}
