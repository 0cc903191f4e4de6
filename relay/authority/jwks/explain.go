package jwks

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// refusalLogger logs why a token with a valid signature was refused. Such a refusal
// usually means that the issuer and the relay are configured differently, and the
// response to the host does not show the values. Each code is logged at most once a
// minute.
type refusalLogger struct {
	log *slog.Logger

	mu     sync.Mutex
	logged map[string]time.Time // by code
}

func (l *refusalLogger) logRefusal(code string, tc *tokenCheck) {
	problem, attrs := diagnose(code, tc)
	if problem != "" && l.shouldLog(code, tc.now) {
		l.log.LogAttrs(context.Background(), slog.LevelWarn, "token refused: "+problem, attrs...)
	}
}

func (l *refusalLogger) shouldLog(code string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if last := l.logged[code]; !now.Before(last) && now.Sub(last) < time.Minute {
		return false
	}
	l.logged[code] = now
	return true
}

// diagnose describes a refusal for the operator, or returns "" if the code says enough.
func diagnose(code string, tc *tokenCheck) (problem string, attrs []slog.Attr) {
	c := tc.token.claims
	switch code {
	case "TOKEN_ISSUER":
		return "its iss must equal MBX_RELAY_ISSUER exactly, including any trailing slash",
			[]slog.Attr{slog.String("iss", loggable(c.iss.value)), slog.String("expected", tc.issuer)}
	case "TOKEN_AUDIENCE":
		if unlisted := tc.unlistedAudiences(); len(unlisted) > 0 && slices.Contains(c.aud, tc.audience) {
			return "it has an additional audience; to allow that, add it to MBX_RELAY_EXTRA_AUDIENCES",
				[]slog.Attr{slog.String("aud", loggable(strings.Join(unlisted, ",")))}
		}
		return "its aud must contain MBX_RELAY_PUBLIC_URL once; configure that audience at the issuer",
			[]slog.Attr{slog.String("aud", loggable(strings.Join(c.aud, ","))), slog.String("expected", tc.audience)}
	case "TOKEN_LIFETIME":
		return "its lifetime is out of range; change the access token lifetime at the issuer",
			[]slog.Attr{slog.String("lifetime", c.exp.at.Sub(c.iat.at).String()), slog.String("limit", relay.LongestSession.String())}
	case "TOKEN_CLAIMS":
		if tc.token.header.typ.value != denyType {
			return "claims are missing or invalid; add them at the issuer",
				[]slog.Attr{slog.String("claims", strings.Join(c.invalidClaims(), ","))}
		}
	case "TOKEN_BINDING":
		if !c.jkt.valid {
			return "it has no cnf.jkt claim; enable DPoP at the issuer", nil
		}
	}
	return "", nil
}

// loggable escapes and shortens a claim, without adding quotation marks.
func loggable(s string) string {
	q := strconv.QuoteToASCII(wire.TruncateUTF16(s, maxTextLength))
	return q[1 : len(q)-1]
}
