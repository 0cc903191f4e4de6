//go:build integration && linux

package alert_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

type ntfyServer struct {
	service
	url string
}

type ntfyMessage struct {
	Title, Message string
	Priority       int
	Attachment     json.RawMessage
}

func startNtfy(t *testing.T, flags ...string) ntfyServer {
	t.Helper()
	s := ntfyServer{service: newService(t)}
	s.url = "http://" + s.host + ":2586"
	s.start([]string{"2586"}, "ntfy", append([]string{"serve", "--config", s.file("server.yml", ""), "--listen-http", s.host + ":2586", "--base-url", s.url}, flags...)...)
	return s
}

// newChannel returns a channel for a topic. more holds further JSON members.
func (s ntfyServer) newChannel(topic, more string) alert.Channel {
	return open(s.t, fmt.Sprintf(`{"type":"ntfy","url":"%s/%s"%s}`, s.url, topic, more), alert.ChannelOptions{})
}

// messages returns a topic's messages and their joined text. None may be an attachment.
func (s ntfyServer) messages(topic string) (all []ntfyMessage, text string) {
	s.t.Helper()
	for line := range bytes.Lines(s.get(s.url + "/" + topic + "/json?poll=1")) {
		var m ntfyMessage
		testkit.NoError(s.t, json.Unmarshal(line, &m))
		if m.Attachment != nil {
			s.t.Errorf("%s: got the attachment %s; want text", topic, m.Attachment)
		}
		all, text = append(all, m), text+m.Message
	}
	return all, text
}

func TestIntegrationNtfyText(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{"without attachments": nil, "with attachments": {"--attachment-cache-dir", "files"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startNtfy(t, append(flags, "--visitor-request-limit-burst", "1000")...)
			for topic, text := range map[string]string{
				"4095": numbered("a", 4095), "4096": numbered("a", 4096), "4097": numbered("a", 4097), "8192": numbered("a", 8192),
				"accents": strings.Repeat("é", 4096), "emoji": strings.Repeat("🙂", 2048), "mixed": numbered("é語🙂", 50_000),
				"literal": `a\nb {{.x}} *c*`,
			} {
				o := newRig(t, to(s.newChannel(topic, `,"priority":4`)))
				subject := "tägliche Sicherung 語 a_b? " + strings.Repeat("🙂", 20)
				o.alert("backup-failed", subject, text)
				o.pass()
				d := o.onlyDelivery()
				all, got := s.messages(topic)
				if d.State != store.DeliveryDelivered || got != text {
					t.Errorf("%s: got %s (%s) with %d of %d bytes; want all delivered", topic, d.State, d.Error, len(got), len(text))
				}
				for i, m := range all {
					title := "relay.example: backup-failed " + subject
					if d.Parts > 1 {
						title += fmt.Sprintf(" (%d/%d)", i+1, d.Parts)
					}
					testkit.Equal(t, topic+": title", m.Title, title)
					testkit.Equal(t, topic+": priority", m.Priority, 4)
				}
			}

			// More text than fits: the last part ends with a count.
			o := newRig(t, to(s.newChannel("cut", "")))
			o.alert("backup-failed", "", strings.Repeat("é", 100_000))
			o.pass()
			if all, got := s.messages("cut"); len(all) != alert.MaxParts || !strings.HasSuffix(got, " more characters") {
				t.Errorf("got %d parts (%s); want %d, ending in a count", len(all), o.onlyDelivery().Error, alert.MaxParts)
			}

			// A delivery that the release left half-sent.
			ch := s.newChannel("upgrade", "")
			o = newRig(t, to(ch))
			parts := []string{numbered("a", 4096), numbered("é", 4096), "end"}
			o.storeHalfSent(ch, parts, 0b1)
			o.pass()
			if _, got := s.messages("upgrade"); got != parts[1]+parts[2] {
				t.Errorf("got %d bytes (%s); want the two unconfirmed parts", len(got), o.onlyDelivery().Error)
			}
		})
	}
}

func TestIntegrationNtfyAuthentication(t *testing.T) {
	t.Parallel()
	const password, token = "pä:ss " + marker, "tk_" + marker + marker + "0"
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.DefaultCost)
	testkit.NoError(t, err)
	s := startNtfy(t, "--auth-file", "users.db", "--auth-default-access", "read-only",
		"--auth-users", "relay:"+string(hash)+":user", "--auth-access", "relay:alerts:rw", "--auth-tokens", "relay:"+token)
	for _, tt := range []struct{ name, topic, settings, want string }{
		{"token", "alerts", `,"token":"` + token + `"`, "sent"},
		{"password", "alerts", `,"user":"relay","password":"` + password + `"`, "sent"},
		{"anonymous", "alerts", "", "fatal"},
		{"wrong token", "alerts", `,"token":"` + strings.Replace(token, "0", "1", 1) + `"`, "fatal"},
		{"wrong password", "alerts", `,"user":"relay","password":"` + marker + `"`, "fatal"},
		{"other topic", "other", `,"token":"` + token + `"`, "fatal"},
	} {
		ch := s.newChannel(tt.topic, tt.settings)
		err := ch.Send(t.Context(), backupFailed, 0, tt.name+";")
		if resultOf(err) != tt.want {
			t.Errorf("%s: got %s (%v); want %s", tt.name, resultOf(err), err, tt.want)
		}
		checkSafeError(t, ch, err)
	}
	_, got := s.messages("alerts")
	testkit.Equal(t, "published", got, "token;password;")
}

// TestIntegrationNtfyRateLimit hits the limit in the middle of a message.
func TestIntegrationNtfyRateLimit(t *testing.T) {
	t.Parallel()
	s := startNtfy(t, "--visitor-request-limit-burst", "2", "--visitor-request-limit-replenish", "1h")
	o := newRig(t, to(s.newChannel("alerts", "")))
	o.alert("backup-failed", "", numbered("a", 10_000))
	o.pass()
	d := o.onlyDelivery()
	if d.State != store.DeliveryPending || d.Confirmed != 0b11 || !strings.Contains(d.Error, "429 Too Many Requests: limit reached") {
		t.Errorf("got %s with parts %b confirmed: %s; want pending with two confirmed, and ntfy's reason", d.State, d.Confirmed, d.Error)
	}
	testkit.Equal(t, "next attempt", d.NextAt.Sub(o.clock.Now()), 5*time.Second)
}
