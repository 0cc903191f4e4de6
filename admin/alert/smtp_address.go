package alert

import (
	"net/mail"
	"strings"
	"unicode"

	"github.com/agentmbx/agentmbx/relay/util/input"
)

// maxDisplayName, in bytes, keeps an encoded name within SMTP's limit on a line.
const maxDisplayName = 160

// parseAddress parses "address" or "Name <address>", and returns its forms for the SMTP
// envelope and for a header. The address must be ASCII, which every server accepts.
func parseAddress(s string) (bare, header string, ok bool) {
	s = input.Trim(s)
	a, err := mail.ParseAddress(s)
	if name, rest, named := strings.Cut(s, "<"); err != nil && named && !strings.ContainsAny(name, `"@\`) {
		a, err = mail.ParseAddress(`"` + input.Trim(name) + `" <` + rest) // punctuation, as in Relay [prod]
	}
	if err != nil || len(a.Name) > maxDisplayName || strings.ContainsFunc(a.Name, unicode.IsControl) || !isPlainAddress(a.Address) {
		return "", "", false
	}
	if a.Name == "" {
		return a.Address, a.Address, true
	}
	return a.Address, strings.ReplaceAll(a.String(), "?= =?", "?=\r\n =?"), true
}

func isPlainAddress(s string) bool {
	a, err := mail.ParseAddress(s)
	isUnsafe := func(r rune) bool { return r <= ' ' || r > '~' || r == '<' || r == '>' }
	return err == nil && a.Address == s && !strings.ContainsFunc(s, isUnsafe)
}

// parseAddresses reduces From and To to bare addresses, and returns their header lines.
func (s *smtpSettings) parseAddresses() (header string, err error) {
	var ok bool
	if s.From, header, ok = parseAddress(s.From); !ok {
		return "", badKey("from", "must be one address such as relay@example.org or Relay <relay@example.org>")
	}
	to := make([]string, len(s.To))
	for i := range to {
		if s.To[i], to[i], ok = parseAddress(s.To[i]); !ok {
			return "", badKey("to", `entry %d must be one address such as ann@example.org or "Ops, Night" <night@example.org>`, i+1)
		}
	}
	return "From: " + header + "\r\nTo: " + strings.Join(to, ",\r\n "), nil
}
