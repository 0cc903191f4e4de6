package alert_test

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// numbered returns n bytes without spaces in which a lost or repeated byte is detectable.
func numbered(label string, n int) string {
	var b strings.Builder
	for i := 0; b.Len() < n; i++ {
		fmt.Fprintf(&b, "%s%d,", label, i)
	}
	text := strings.ToValidUTF8(b.String()[:n], "")
	return text + strings.Repeat(".", n-len(text))
}

// storeHalfSent stores a delivery as the release did, which split text at 4,096 bytes.
func (o *rig) storeHalfSent(ch alert.Channel, parts []string, confirmed uint64) {
	o.t.Helper()
	o.update(func(tx store.Tx) error {
		return tx.PutDelivery(store.Delivery{
			ID: backupFailed.ID, Channel: ch.Name(), To: ch.To(), Mark: ch.Mark(), Kind: "backup-failed", Alerts: 1,
			State: store.DeliveryPending, CreatedAt: noon, StartedAt: noon, NextAt: noon, Attempts: 1,
			Text: strings.Join(parts, ""), Parts: len(parts), Confirmed: confirmed,
		})
	})
}

// TestNtfyResumesHalfSentDeliveries checks that exactly the unconfirmed text arrives,
// although every second request fails and the relay restarts between attempts.
func TestNtfyResumesHalfSentDeliveries(t *testing.T) {
	t.Parallel()
	full := func(label string) string { return numbered(label, 4096) }
	line := numbered("line", 3000) + "\n"
	for _, tt := range []struct {
		name      string
		parts     []string // as the release split the text
		confirmed uint64
	}{
		{"nothing confirmed", []string{full("a"), full("b"), "end"}, 0},
		{"first part accepted as an attachment", []string{full("a"), full("b"), "end"}, 0b1},
		{"stuck at a full part", []string{line, full("b"), "end"}, 0b1},
		{"last part full", []string{line, full("b")}, 0b1},
		{"best effort left gaps", []string{full("a"), line, full("c"), full("d"), "end"}, 0b10110},
		{"no full part", []string{line, line, line}, 0b1},
		{"multi-byte text", []string{full("é"), full("🙂"), full("語"), "end"}, 0b1},
		{"most parts", slices.Repeat([]string{full("a")}, alert.MaxParts), 0b11},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			var p *mockService
			p = newMockService(t, false, func(w http.ResponseWriter, _ *http.Request) {
				if p.count()%2 == 0 {
					w.WriteHeader(http.StatusTooManyRequests)
				}
				io.WriteString(w, `{"id":"x1","event":"message"}`)
			})
			ch := open(t, `{"type":"ntfy","url":"`+p.URL+`/topic"}`, alert.ChannelOptions{})
			o := newRig(t, to(ch))
			o.storeHalfSent(ch, tt.parts, tt.confirmed)
			for o.onlyDelivery().State == store.DeliveryPending {
				o.start()
				o.runFor(10*time.Minute, 10*time.Minute)
			}
			testkit.Equal(t, "state", o.onlyDelivery().State, store.DeliveryDelivered)
			var got, want string
			for i, body := range p.bodies {
				if len(body) > 4095 || !utf8.ValidString(body) {
					t.Errorf("request %d: got %d bytes; want at most 4095 of valid UTF-8", i, len(body))
				}
				if i%2 == 0 {
					got += body
				}
			}
			for i, part := range tt.parts {
				if tt.confirmed>>i&1 == 0 {
					want += part
				}
			}
			if got != want {
				t.Errorf("got %d bytes, %.40q…; want %d bytes, %.40q…", len(got), got, len(want), want)
			}
		})
	}
}

func TestNtfySendsAllTextToANewTopic(t *testing.T) {
	t.Parallel()
	p := newMockService(t, false, respondWith(200, `{"id":"x1","event":"message"}`))
	topic := func(name string) alert.Channel {
		return open(t, `{"type":"ntfy","url":"`+p.URL+`/`+name+`"}`, alert.ChannelOptions{})
	}
	next := "new"
	for topic(next).Mark() == topic("old").Mark() { // marks are short, and the port is random
		next += "er"
	}
	o := newRig(t, to(topic(next)))
	o.storeHalfSent(topic("old"), []string{numbered("a", 4096), "end"}, 0b1)
	o.pass()
	testkit.Equal(t, "text", strings.Join(p.bodies, ""), o.onlyDelivery().Text)
}
