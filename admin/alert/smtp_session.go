package alert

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

// maxSessionBytes limits what a mail server may send in one session, including its certificates.
const maxSessionBytes = 256 << 10

// limitedConn fails once it has read its allowance of bytes.
type limitedConn struct {
	net.Conn
	left int
}

func (c *limitedConn) Read(b []byte) (int, error) {
	if c.left <= 0 {
		return 0, safeError("the server's response is too long")
	}
	n, err := c.Conn.Read(b[:min(len(b), c.left)])
	c.left -= n
	return n, err
}

// openSession greets the server, and sets up encryption and authentication as configured.
func (c *smtpChannel) openSession(ctx context.Context, conn net.Conn) (*smtp.Client, error) {
	config := &tls.Config{ServerName: c.settings.Host, RootCAs: c.options.Roots, MinVersion: tls.VersionTLS12}
	if c.settings.Encryption == "tls" {
		secure := tls.Client(conn, config)
		if err := secure.HandshakeContext(ctx); err != nil {
			return nil, &stepError{stepTLS, err}
		}
		conn = secure
	}
	s, err := smtp.NewClient(conn, c.settings.Host)
	if err != nil {
		return nil, &stepError{stepGreeting, err}
	}
	if err := s.Hello(addressLiteral(conn.LocalAddr())); err != nil {
		return nil, &stepError{"EHLO", err}
	}
	if c.settings.Encryption == "starttls" {
		if ok, _ := s.Extension("STARTTLS"); !ok {
			return nil, &stepError{"EHLO", safeError("the server does not offer STARTTLS: use its implicit TLS port with encryption set to tls, or on loopback set encryption to none")}
		}
		if err := s.StartTLS(config); err != nil {
			return nil, &stepError{"STARTTLS", err}
		}
	}
	if c.settings.User == "" {
		return s, nil
	}
	_, offered := s.Extension("AUTH")
	for _, mechanism := range []string{"PLAIN", "LOGIN"} {
		if slices.Contains(strings.Fields(strings.ToUpper(offered)), mechanism) {
			if err := s.Auth(&smtpAuth{mechanism: mechanism, user: c.settings.User, password: c.settings.Password}); err != nil {
				return nil, &stepError{"AUTH", err}
			}
			return s, nil
		}
	}
	return nil, &stepError{"AUTH", safeError("the server offers neither PLAIN nor LOGIN authentication: check encryption, or remove user and password")}
}

// addressLiteral returns the local address in the form for EHLO. Unlike a host name, it is
// always accurate and reveals nothing new.
func addressLiteral(a net.Addr) string {
	tcp, ok := a.(*net.TCPAddr)
	switch {
	case !ok:
		return "localhost"
	case tcp.IP.To4() == nil:
		return "[IPv6:" + tcp.IP.String() + "]"
	}
	return "[" + tcp.IP.String() + "]"
}

// smtpAuth implements the PLAIN and LOGIN mechanisms. It does not check for TLS, because
// the settings allow plain text only on loopback.
type smtpAuth struct {
	mechanism, user, password string
	challenges                int
}

func (a *smtpAuth) Start(*smtp.ServerInfo) (string, []byte, error) {
	if a.mechanism == "PLAIN" {
		return a.mechanism, []byte("\x00" + a.user + "\x00" + a.password), nil
	}
	return a.mechanism, nil, nil
}

func (a *smtpAuth) Next(_ []byte, more bool) ([]byte, error) {
	a.challenges++
	switch {
	case !more:
		return nil, nil
	case a.mechanism == "LOGIN" && a.challenges == 1:
		return []byte(a.user), nil
	case a.mechanism == "LOGIN" && a.challenges == 2:
		return []byte(a.password), nil
	}
	return nil, safeError("the server requires more than a user and password")
}

// writeMessage sends everything except the final dot, which closing dot sends. refused
// lists the recipients that the server rejected.
func (c *smtpChannel) writeMessage(s *smtp.Client, m Message, part int, text string) (dot io.Closer, refused []string, err error) {
	// s.Mail would request SMTPUTF8 whenever it is offered, and the next server on the route
	// may not support it.
	id, err := s.Text.Cmd("MAIL FROM:<%s>", c.settings.From)
	if err == nil {
		s.Text.StartResponse(id)
		_, _, err = s.Text.ReadResponse(250)
		s.Text.EndResponse(id)
	}
	if err != nil {
		return nil, nil, &stepError{"MAIL", err}
	}
	if refused, err = c.addRecipients(s); err != nil {
		return nil, nil, err
	}
	w, err := s.Data()
	if err != nil {
		return nil, nil, &stepError{"DATA", err}
	}
	text += "\n"
	for _, who := range refused {
		text += "\nThe mail server rejected " + who + "\n"
	}
	if _, err = io.WriteString(w, c.formatHeader(m, part)); err == nil {
		body := quotedprintable.NewWriter(w)
		_, err = io.WriteString(body, text)
		err = errors.Join(err, body.Close(), s.Text.W.Flush())
	}
	if err != nil {
		return nil, nil, &stepError{"message body", err}
	}
	return w, refused, nil
}

// addRecipients sends RCPT for each recipient and returns the rejected ones with the
// server's replies. A rejection is an error only if no recipient was accepted, so that one
// bad address does not block the others.
func (c *smtpChannel) addRecipients(s *smtp.Client) (refused []string, err error) {
	accepted := false
	for _, to := range c.settings.To {
		e := s.Rcpt(to)
		var reply *textproto.Error
		switch {
		case e == nil:
			accepted = true
			continue
		case !errors.As(e, &reply):
			return nil, &stepError{"RCPT", e}
		}
		refused = append(refused, to+": "+c.serverMessage(reply))
		if err == nil || reply.Code/100 == 4 { // prefer a temporary error, so that the delivery is retried
			err = &stepError{"RCPT " + to, e}
		}
	}
	if accepted {
		return refused, nil
	}
	return nil, err
}

// formatHeader returns the email's header. Every attempt at a part has the same Message-ID,
// so that recipients can recognise a duplicate.
func (c *smtpChannel) formatHeader(m Message, part int) string {
	domain := c.settings.From[strings.LastIndexByte(c.settings.From, '@')+1:]
	subject := mime.QEncoding.Encode("utf-8", partHeading(m, part, wire.UTF16Len[string]))
	return strings.Join([]string{
		c.fromAndTo,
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
