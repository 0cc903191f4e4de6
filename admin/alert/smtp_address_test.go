package alert_test

import (
	"encoding/json"
	"net/mail"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin/alert"
)

func addressSettings(port, from string, to any) string {
	b, _ := json.Marshal(map[string]any{"type": "smtp", "host": "127.0.0.1", "port": port, "encryption": "none", "from": from, "to": to})
	return string(b)
}

func TestMailDisplayNames(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("é", 80)
	for typed, name := range map[string]string{
		"": "", "Ann Lee": "Ann Lee", `"Lee, Ann"`: "Lee, Ann", `"Müller; \"Zoë\""`: `Müller; "Zoë"`,
		"山田": "山田", "Relay [prod]": "Relay [prod]", "Relay: prod": "Relay: prod", "J. O'Neil": "J. O'Neil", long: long,
	} {
		address := typed + " <ann@example.org>"
		for _, to := range []any{[]string{address, "bob@example.org"}, address + ", bob@example.org", address + "; bob@example.org; "} {
			s := newMailServer(t, nil, false, nil)
			ch := open(t, addressSettings(s.port, address, to), alert.ChannelOptions{})
			if err := ch.Send(t.Context(), backupFailed, 0, "x"); err != nil {
				t.Fatal(err)
			}
			raw := s.received()[0]
			m, err := mail.ReadMessage(strings.NewReader(raw))
			if err != nil || strings.ContainsFunc(raw, func(r rune) bool { return r > '~' }) {
				t.Fatalf("got %q, %v; want a message in ASCII", raw, err)
			}
			for header, count := range map[string]int{"From": 1, "To": 2} {
				if got, err := m.Header.AddressList(header); len(got) != count || *got[0] != (mail.Address{Name: name, Address: "ann@example.org"}) {
					t.Errorf("%q: %s: got %v, %v", to, header, got, err)
				}
			}
			for _, want := range []string{"MAIL FROM:<ann@example.org>", "RCPT TO:<ann@example.org>", "RCPT TO:<bob@example.org>"} {
				if !slices.Contains(s.commands(), want) {
					t.Errorf("got %q; want %s", s.commands(), want)
				}
			}
		}
	}
}

func TestMailAddressesRefused(t *testing.T) {
	for _, bad := range []string{
		"Ann\r\nBcc: eve <ann@example.org>", "Ann <ann@example.org>\r\nBcc: eve@example.org", "=?utf-8?q?a=0D=0Ab?= <ann@example.org>",
		"bob@example.org, Ann <ann@example.org>", "Ann <ann@example.org", "Zoë <zoë@example.org>", `<"a> b"@example.org>`, strings.Repeat("a", 161) + " <ann@example.org>",
	} {
		for key, settings := range map[string]string{"from": addressSettings("25", bad, "a@example.org"), "to": addressSettings("25", "a@example.org", []string{bad})} {
			if _, err := alert.NewChannels([]byte(`{"m":`+settings+`}`), alert.ChannelOptions{}); err == nil || !strings.HasPrefix(err.Error(), "channel m: "+key) {
				t.Errorf("%s %q: got %v", key, bad, err)
			}
		}
	}
}
