package delivery

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/smtp"
	"net/textproto"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxTalk is how much a mail server may say in one session, its certificates with it.
const maxTalk = 256 << 10

// talk is a connection to a server that talks within bounds.
type talk struct {
	net.Conn
	left int
}

func (t *talk) Read(b []byte) (int, error) {
	if t.left <= 0 {
		return 0, refusal("the server's response is too long")
	}
	n, err := t.Conn.Read(b[:min(len(b), t.left)])
	t.left -= n
	return n, err
}

// greet brings a session to where a mail can begin: encrypted and signed in.
func (c *mailing) greet(ctx context.Context, conn net.Conn) (*smtp.Client, error) {
	config := &tls.Config{ServerName: c.settings.Host, RootCAs: c.options.Roots, MinVersion: tls.VersionTLS12}
	if c.settings.Encryption == "tls" {
		secure := tls.Client(conn, config)
		if err := secure.HandshakeContext(ctx); err != nil {
			return nil, &step{stepTLS, err}
		}
		conn = secure
	}
	s, err := smtp.NewClient(conn, c.settings.Host)
	if err != nil {
		return nil, &step{stepGreeting, err}
	}
	if err := s.Hello(literal(conn.LocalAddr())); err != nil {
		return nil, &step{"EHLO", err}
	}
	if c.settings.Encryption == "starttls" {
		if ok, _ := s.Extension("STARTTLS"); !ok {
			return nil, &step{"EHLO", refusal("the server does not offer STARTTLS: use its implicit TLS port with encryption set to tls, or on loopback set encryption to none")}
		}
		if err := s.StartTLS(config); err != nil {
			return nil, &step{"STARTTLS", err}
		}
	}
	if c.settings.User == "" {
		return s, nil
	}
	_, offered := s.Extension("AUTH")
	for _, way := range []string{"PLAIN", "LOGIN"} {
		if slices.Contains(strings.Fields(strings.ToUpper(offered)), way) {
			if err := s.Auth(&signIn{way: way, user: c.settings.User, password: c.settings.Password}); err != nil {
				return nil, &step{"AUTH", err}
			}
			return s, nil
		}
	}
	return nil, &step{"AUTH", refusal("the server offers neither PLAIN nor LOGIN authentication: check encryption, or remove user and password")}
}

// literal names this machine by its address: that is true, and tells no name.
func literal(a net.Addr) string {
	tcp, ok := a.(*net.TCPAddr)
	switch {
	case !ok:
		return "localhost"
	case tcp.IP.To4() == nil:
		return "[IPv6:" + tcp.IP.String() + "]"
	}
	return "[" + tcp.IP.String() + "]"
}

// signIn shows a user and a password. That nobody listens was seen to before.
type signIn struct {
	way, user, password string
	asked               int
}

func (a *signIn) Start(*smtp.ServerInfo) (string, []byte, error) {
	if a.way == "PLAIN" {
		return a.way, []byte("\x00" + a.user + "\x00" + a.password), nil
	}
	return a.way, nil, nil
}

func (a *signIn) Next(_ []byte, more bool) ([]byte, error) {
	a.asked++
	switch {
	case !more:
		return nil, nil
	case a.way == "LOGIN" && a.asked == 1:
		return []byte(a.user), nil
	case a.way == "LOGIN" && a.asked == 2:
		return []byte(a.password), nil
	}
	return nil, refusal("the server requires more than a user and password")
}

// write gives the server a mail, all but the dot at its end, which closing the
// writer sends. refused are those whom it did not take it for; see recipients.
func (c *mailing) write(s *smtp.Client, m Message, part int, text string) (dot io.Closer, refused []string, err error) {
	// Not s.Mail: it asks for SMTPUTF8 wherever that is offered, and the next server
	// on the way may have none.
	id, err := s.Text.Cmd("MAIL FROM:<%s>", c.settings.From)
	if err == nil {
		s.Text.StartResponse(id)
		_, _, err = s.Text.ReadResponse(250)
		s.Text.EndResponse(id)
	}
	if err != nil {
		return nil, nil, &step{"MAIL", err}
	}
	if refused, err = c.recipients(s); err != nil {
		return nil, nil, err
	}
	w, err := s.Data()
	if err != nil {
		return nil, nil, &step{"DATA", err}
	}
	text += "\n"
	for _, who := range refused {
		text += "\nThe mail server rejected " + who + "\n"
	}
	if _, err = io.WriteString(w, c.header(m, part)); err == nil {
		body := quotedprintable.NewWriter(w)
		_, err = io.WriteString(body, text)
		err = errors.Join(err, body.Close(), s.Text.W.Flush())
	}
	if err != nil {
		return nil, nil, &step{"message body", err}
	}
	return w, refused, nil
}

// recipients names those whom the mail is for. One address that is gone must not keep
// it from the others: they get it, with a line that tells of that one. refused are such
// addresses, each with what the server said.
func (c *mailing) recipients(s *smtp.Client) (refused []string, err error) {
	taken := false
	for _, to := range c.settings.To {
		e := s.Rcpt(to)
		var answer *textproto.Error
		switch {
		case e == nil:
			taken = true
			continue
		case !errors.As(e, &answer):
			return nil, &step{"RCPT", e}
		}
		refused = append(refused, to+": "+c.said(answer))
		if err == nil || answer.Code/100 == 4 { // one who may be taken later is worth another try
			err = &step{"RCPT " + to, e}
		}
	}
	if taken {
		return refused, nil
	}
	return nil, err
}

// header makes the head of a mail. All attempts at a part have one Message-ID: where
// a mail did arrive, a second one is known for what it is.
func (c *mailing) header(m Message, part int) string {
	domain := c.settings.From[strings.LastIndexByte(c.settings.From, '@')+1:]
	subject := mime.QEncoding.Encode("utf-8", head(m, part, wire.UTF16Len[string]))
	return strings.Join([]string{
		"From: " + c.settings.From,
		"To: " + strings.Join(c.settings.To, ",\r\n "),
		"Subject: " + strings.ReplaceAll(subject, "?= =?", "?=\r\n =?"),
		"Date: " + c.options.Now().UTC().Format("Mon, 02 Jan 2006 15:04:05 -0700"),
		fmt.Sprintf("Message-ID: <%s.%d@%s>", m.ID, part+1, domain),
		"Auto-Submitted: auto-generated",
		"MIME-Version: 1.0",
		"Content-Type: text/plain; charset=utf-8",
		"Content-Transfer-Encoding: quoted-printable",
		"", "",
	}, "\r\n")
}
