package alert_test

import (
	"encoding/json"
	"fmt"
	"mime"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/agentmbx/agentmbx/admin/alert"
)

// Each channel sends exactly the request that its service expects.
func TestRequestFormat(t *testing.T) {
	t.Parallel()
	m := backupFailed
	m.Text = "a <b> & *c* @everyone https://x.example/a_b"
	const line = "relay.example.org: backup-failed backup"
	for kind, want := range map[string]struct{ target, body string }{
		"webhook": {"/hooks/" + marker,
			`{"id":"01K6HZ3Q8N4T7V9W2X5Y8Z1A3B","kind":"backup-failed","subject":"backup","text":"a <b> & *c* @everyone https://x.example/a_b","relay":"https://relay.example.org","alerts":1,"at":"2026-10-02T12:00:00.000Z","part":1,"parts":1}`},
		"slack": {"/services/T0/B0/" + marker,
			`{"text":"` + line + `\na &lt;b&gt; &amp; *c* @everyone https://x.example/a_b","mrkdwn":false,"unfurl_links":false,"unfurl_media":false}`},
		"discord": {"/api/webhooks/1/" + marker + "?wait=true",
			`{"content":"` + line + `\na \\<b\\> & \\*c\\* \\@everyone https\\://x.example/a\\_b","allowed_mentions":{"parse":[]}}`},
		"telegram": {"/bot123:" + marker + "/sendMessage",
			`{"chat_id":"-1001","text":"` + line + `\na <b> & *c* @everyone https://x.example/a_b","link_preview_options":{"is_disabled":true}}`},
		"ntfy": {"/" + marker, m.Text},
	} {
		h := httpChannelOf(t, kind)
		p := newMockService(t, false, respondWith(200, h.good))
		ch := open(t, fmt.Sprintf(h.settings, p.URL), alert.ChannelOptions{})
		if err := ch.Send(t.Context(), m, 0, ch.Split(m)[0]); err != nil {
			t.Errorf("%s: %v", kind, err)
		}
		r := p.received[0]
		if got := r.Method + " " + r.RequestURI; got != "POST "+want.target || p.bodies[0] != want.body {
			t.Errorf("%s: got %s\n%s; want POST %s\n%s", kind, got, p.bodies[0], want.target, want.body)
		}
		if kind == "ntfy" && (r.Header.Get("Title") != line || r.Header.Get("Authorization") != "Bearer tk_"+marker) {
			t.Errorf("ntfy: got %v; want its title and token", r.Header)
		}
	}
}

// A text that is too long for one message is sent in numbered parts, each within the
// service's limit. Text beyond the last part is replaced by a count.
//
//test:slow
func TestLongTexts(t *testing.T) {
	t.Parallel()
	units := func(s string) int { return len(utf16.Encode([]rune(s))) }
	field := func(name string) func(string) string {
		return func(body string) string {
			var a map[string]any
			if err := json.Unmarshal([]byte(body), &a); err != nil {
				t.Errorf("got a body that is not JSON: %v", err)
			}
			return a[name].(string)
		}
	}
	bounds := map[string]struct {
		most int
		size func(string) int
		text func(body string) string
	}{
		"webhook":  {60_000, func(s string) int { return len(s) }, field("text")},
		"slack":    {4000, units, field("text")},
		"discord":  {2000, units, field("content")},
		"telegram": {4096, units, field("text")},
		"ntfy":     {4095, func(s string) int { return len(s) }, func(s string) string { return s }},
	}
	texts := map[string]string{
		"emoji":   strings.Repeat("👩‍👩‍👧‍👦🇩🇪", 8_000), // more than 100,000 code points
		"letters": strings.Repeat("x", 100_000),
		"escapes": strings.Repeat("<&>*_@:", 4_000),
		"lines":   strings.Repeat("the host build-7 was last seen on Friday\n", 150),
	}
	for _, h := range httpChannels {
		for name, text := range texts {
			t.Run(h.kind+"/"+name, func(t *testing.T) {
				t.Parallel()
				b := bounds[h.kind]
				p := newMockService(t, false, respondWith(200, h.good))
				ch := open(t, fmt.Sprintf(h.settings, p.URL), alert.ChannelOptions{})
				m := backupFailed
				m.Text, m.Subject = text, strings.Repeat("<&>_é", 100)
				parts := ch.Split(m)
				m.Parts = len(parts)
				for i, part := range parts {
					if err := ch.Send(t.Context(), m, i, part); err != nil {
						t.Fatal(err)
					}
					got := b.text(p.bodies[i])
					if n := b.size(got); n > b.most {
						t.Errorf("part %d: got %d; want at most %d", i, n, b.most)
					}
					title, _ := new(mime.WordDecoder).DecodeHeader(p.received[i].Header.Get("Title"))
					number := fmt.Sprintf("(%d/%d)", i+1, m.Parts)
					if h.kind == "webhook" {
						got, number = p.bodies[i], fmt.Sprintf(`"part":%d,"parts":%d}`, i+1, m.Parts)
					}
					if m.Parts > 1 && !strings.Contains(got, number) && !strings.Contains(title, number) {
						t.Errorf("part %d: got no %s", i, number)
					}
				}
			})
		}
	}
}
