package alert_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/mail"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const mailSettings = `{"type":"smtp","host":"127.0.0.1","port":%s,"encryption":%q,"user":"relay","password":"` + marker + `","from":"relay@example.org","to":["ann@example.org","bob@example.org"]}`

// The session fails at each SMTP step. Before the final dot the message was not delivered.
// After it, the result is doubtful unless the server replies.
func TestMailFailsAtEachStep(t *testing.T) {
	t.Parallel()
	p := newMockService(t, true, respondWith(200, "")) // only its certificate is used
	for _, at := range []string{"greeting", "EHLO", "STARTTLS", "AUTH", "MAIL", "RCPT", "DATA", "dot"} {
		for _, c := range []struct{ act, before, after string }{
			{"451 4.3.0 try later\x1b[2J", "not sent", "not sent"},
			{"554 5.7.1 no " + marker, "fatal", "fatal"},
			{"close", "not sent", "doubtful"},
			{"reset", "not sent", "doubtful"},
			{"hang", "not sent", "doubtful"},
			{"what?", "not sent", "doubtful"},
			{strings.Repeat("250-no end\r\n", 30_000), "not sent", "doubtful"},
		} {
			t.Run(at+"/"+c.act[:min(5, len(c.act))], func(t *testing.T) {
				t.Parallel()
				s := newMailServer(t, p.TLS, false, map[string]string{at: c.act})
				ch := open(t, fmt.Sprintf(mailSettings, s.port, "starttls"), alert.ChannelOptions{Roots: p.roots()})
				err := sendUntil(t, ch, s.hanging)
				want, arrived := c.before, 0
				if at == "dot" {
					want, arrived = c.after, 1
				}
				if got := resultOf(err); got != want || len(s.received()) != arrived || s.sessions != 1 {
					t.Errorf("got %s (%v), %d mails in %d sessions; want %s and %d in one", got, err, len(s.received()), s.sessions, want, arrived)
				}
				checkSafeError(t, ch, err)
			})
		}
	}
}

func TestMailConnectFailure(t *testing.T) {
	t.Parallel()
	_, port, _ := net.SplitHostPort(testkit.RefusingAddr(t))
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	late, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	ch := open(t, fmt.Sprintf(mailSettings, port, "none"), alert.ChannelOptions{})
	for want, ctx := range map[string]context.Context{"connection refused": t.Context(), "interrupted": cancelled,
		"timed out; check that your hosting provider allows outbound SMTP": late} {
		err := ch.Send(ctx, backupFailed, 0, "x")
		if got := fmt.Sprint(resultOf(err), ": ", err); got != "not sent: cannot connect: "+want {
			t.Errorf("got %q; want it not sent: %s", got, want)
		}
	}
}

// A short message is written together with its final dot, so a server that left before the
// dot looks the same as one that received it.
func TestServerThatLeavesBeforeTheDot(t *testing.T) {
	t.Parallel()
	for _, act := range []string{"close", "reset", "hang"} {
		s := newMailServer(t, nil, false, map[string]string{"text": act})
		ch := open(t, fmt.Sprintf(mailSettings, s.port, "none"), alert.ChannelOptions{})
		err := sendUntil(t, ch, s.hanging)
		if got := resultOf(err); got != "doubtful" && got != "not sent" {
			t.Errorf("%s: got %s (%v); want no claim that it failed for good", act, got, err)
		}
		checkSafeError(t, ch, err)
	}
}

func TestMail(t *testing.T) {
	t.Parallel()
	p := newMockService(t, true, respondWith(200, ""))
	for _, encryption := range []string{"starttls", "tls", "none"} {
		s := newMailServer(t, p.TLS, encryption == "tls", nil)
		ch := open(t, fmt.Sprintf(mailSettings, s.port, encryption), alert.ChannelOptions{Roots: p.roots(), Now: func() time.Time { return noon }})
		m := backupFailed
		m.Subject, m.Text, m.Parts = "tägliche Sicherung "+strings.Repeat("🙂", 30), "first\n.\n..second 🙂\n"+strings.Repeat("x", 200), 2
		if err := ch.Send(t.Context(), m, 1, m.Text); err != nil {
			t.Fatalf("%s: %v", encryption, err)
		}
		if ch.To() != "ann@example.org, bob@example.org" {
			t.Errorf("got %q; want both addresses", ch.To())
		}
		got, err := mail.ReadMessage(strings.NewReader(s.received()[0]))
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(quotedprintable.NewReader(got.Body))
		if text := strings.ReplaceAll(string(body), "\r\n", "\n"); err != nil || text != m.Text+"\n" {
			t.Errorf("%s: got %q, %v; want %q", encryption, text, err, m.Text)
		}
		subject, _ := new(mime.WordDecoder).DecodeHeader(got.Header.Get("Subject"))
		if want := "relay.example.org: backup-failed " + m.Subject + " (2/2)"; subject != want {
			t.Errorf("got the subject %q; want %q", subject, want)
		}
		for name, want := range map[string]string{
			"Message-Id": "<" + m.ID + ".2@example.org>", "Date": "Fri, 02 Oct 2026 12:00:00 +0000", "To": "ann@example.org, bob@example.org",
		} {
			if h := got.Header.Get(name); h != want {
				t.Errorf("got %s %q; want %q", name, h, want)
			}
		}
		if !slices.Contains(s.commands(), "MAIL FROM:<relay@example.org>") || !slices.Contains(s.commands(), "EHLO [127.0.0.1]") {
			t.Errorf("%s: got %q; want a plain MAIL", encryption, s.commands())
		}
		if n := slices.Index(s.commands(), "AUTH PLAIN "+base64.StdEncoding.EncodeToString([]byte("\x00relay\x00"+marker))); n < 0 || encryption == "starttls" && n < slices.Index(s.commands(), "STARTTLS") {
			t.Errorf("%s: got %q; want the password once nobody listens", encryption, s.commands())
		}
	}
}

// Nothing is sent unless the server provides the configured encryption and authentication.
func TestMailServerMismatch(t *testing.T) {
	t.Parallel()
	p := newMockService(t, true, respondWith(200, ""))
	encode := base64.StdEncoding.EncodeToString
	for _, c := range []struct {
		name, encryption string
		acts             map[string]string
		trusted          bool
		want             string
	}{
		{"no STARTTLS", "starttls", map[string]string{"EHLO": "250 AUTH PLAIN"}, true, "not sent: EHLO: the server does not offer STARTTLS: use its implicit TLS port with encryption set to tls, or on loopback set encryption to none"},
		{"a certificate of nobody", "starttls", nil, false, "not sent: STARTTLS: the server's certificate failed verification"},
		{"no TLS behind tls", "tls", nil, true, "not sent: TLS: the server did not respond with TLS; port PORT starts in plain text: set encryption to starttls"},
		{"no greeting", "starttls", map[string]string{"greeting": "close"}, true, "not sent: greeting: the connection was closed; if port PORT requires implicit TLS, set encryption to tls"},
		{"no sign-in", "none", map[string]string{"EHLO": "250 mail"}, true, "not sent: AUTH: the server offers neither PLAIN nor LOGIN authentication: check encryption, or remove user and password"},
		{"only LOGIN", "none", map[string]string{"EHLO": "250-mail\r\n250 AUTH XOAUTH2 LOGIN", "AUTH": "334 VXNlcm5hbWU6",
			encode([]byte("relay")): "334 UGFzc3dvcmQ6", encode([]byte(marker)): "235 welcome"}, true, "sent: <nil>"},
		{"a third question", "none", map[string]string{"EHLO": "250-mail\r\n250 AUTH LOGIN", "AUTH": "334 VXNlcm5hbWU6",
			encode([]byte("relay")): "334 UGFzc3dvcmQ6", encode([]byte(marker)): "334 TW9yZQ=="}, true, "not sent: AUTH: the server requires more than a user and password"},
		{"a wrong password", "none", map[string]string{"AUTH": "535 5.7.8 no"}, true, "fatal: AUTH: 535 5.7.8 no"},
		{"a password that comes back", "none", map[string]string{"AUTH": "535 no " + encode([]byte("\x00relay\x00"+marker))}, true, "fatal: AUTH: (response hidden: it contains a secret)"},
		{"everybody refused, one for a while", "none", map[string]string{"RCPT TO:<ann@example.org>": "450 busy", "RCPT TO:<bob@example.org>": "550 gone"}, true, "not sent: RCPT ann@example.org: 450 busy"},
		{"another yes", "none", map[string]string{"dot": "251 forwarded"}, true, "sent: <nil>"},
	} {
		s := newMailServer(t, p.TLS, false, c.acts)
		o := alert.ChannelOptions{}
		if c.trusted {
			o.Roots = p.roots()
		}
		ch := open(t, fmt.Sprintf(mailSettings, s.port, c.encryption), o)
		err := ch.Send(t.Context(), backupFailed, 0, "x")
		if got := fmt.Sprint(resultOf(err), ": ", err); got != strings.ReplaceAll(c.want, "PORT", s.port) {
			t.Errorf("%s: got %q; want %q", c.name, got, c.want)
		}
		checkSafeError(t, ch, err)
	}
}

// If the server rejects one recipient, temporarily or permanently, the others still get the
// message. The message and the delivery both name the rejected address.
func TestOneRejectedRecipient(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ answer, dot, said string }{
		{"550 no such user", "", "550 no such user"},
		{"451 try later", "", "451 try later"},
		{"550 no such user", "251 forwarded", "550 no such user"},
		{"550 no " + marker, "", "(response hidden: it contains a secret)"},
	} {
		s := newMailServer(t, nil, false, map[string]string{"RCPT TO:<ann@example.org>": tt.answer, "dot": tt.dot})
		ch := open(t, fmt.Sprintf(mailSettings, s.port, "none"), alert.ChannelOptions{})
		o := newRig(t, to(ch))
		o.alert("backup-failed", "", "x")
		testkit.Equal(t, "a pass", o.pass(), "1 alert routed, 1 delivered")
		reported := "the mail server rejected ann@example.org: " + tt.said
		d := o.onlyDelivery()
		testkit.Equal(t, "the delivery", fmt.Sprintf("%s %b: %s", d.State, d.Confirmed, d.Error), "delivered 1: "+reported)
		if log := o.log.take(); !strings.Contains(log, "alert delivered to only some recipients") || !strings.Contains(log, reported) || strings.Contains(log, marker) {
			t.Errorf("log: got %s; want the address that was refused", log)
		}
		_, body, _ := strings.Cut(s.received()[0], "\r\n\r\n")
		got, _ := io.ReadAll(quotedprintable.NewReader(strings.NewReader(body)))
		testkit.Equal(t, "the mail", string(got), "x\r\n\r\nT"+reported[1:]+"\r\n")
	}
}
