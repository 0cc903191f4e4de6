package alert

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/textproto"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// smtpSettings configures a mail server and the recipients.
type smtpSettings struct {
	Type         string   `json:"type"`
	Host         string   `json:"host"`
	Port         int      `json:"port"`       // 0 means the standard port for Encryption
	Encryption   string   `json:"encryption"` // starttls, tls, or none on loopback; "" chooses by the port
	User         string   `json:"user"`       // "" disables authentication
	Password     string   `json:"password"`
	PasswordFile string   `json:"password_file"`
	From         string   `json:"from"`
	To           []string `json:"to"`
}

// mailMaxLength limits a message's text, in bytes. Encoding may triple the size, which
// every mail server still accepts.
const mailMaxLength = 60_000

const maxRecipients = 50

func (s *smtpSettings) newChannel(name string, o ChannelOptions) (Channel, error) {
	var err error
	if s.Password, err = resolveSecret("password", s.Password, s.PasswordFile); err != nil {
		return nil, err
	}
	s.Host, s.Encryption = input.Trim(s.Host), strings.ToLower(input.Trim(s.Encryption))
	if s.Encryption == "" {
		s.Encryption = "starttls"
		if implicitTLSPort(s.Port) {
			s.Encryption = "tls"
		}
	}
	port := map[string]int{"starttls": 587, "tls": 465, "none": 25}[s.Encryption]
	exposed := s.Encryption == "none" && !netutil.IsLoopback(s.Host)
	switch {
	case !isBareHost(s.Host):
		return nil, badKey("host", "must be the mail server's name or address, without a port")
	case port == 0 || exposed:
		return nil, badKey("encryption", "must be starttls or tls (none is allowed only on loopback)")
	case s.Port < 0 || s.Port > 65535:
		return nil, badKey("port", "must be 1 to 65535")
	case (s.User == "") != (s.Password == ""):
		return nil, errUserAndPassword
	case len(s.To) == 0 || len(s.To) > maxRecipients:
		return nil, badKey("to", "must list 1 to %d addresses such as ann@example.org", maxRecipients)
	}
	fromAndTo, err := s.parseAddresses()
	if err != nil {
		return nil, err
	}
	s.Port = cmp.Or(s.Port, port)
	encode := base64.StdEncoding.EncodeToString
	return &smtpChannel{
		destination: destination{name: name, to: oneLine(strings.Join(s.To, ", ")), mark: destinationMark(s.To...), maxLength: mailMaxLength, measure: byteLen},
		settings:    *s,
		fromAndTo:   fromAndTo,
		address:     net.JoinHostPort(s.Host, strconv.Itoa(s.Port)),
		secrets:     secrets{s.Password, encode([]byte(s.Password)), encode([]byte("\x00" + s.User + "\x00" + s.Password))},
		options:     o,
	}, nil
}

// isBareHost reports whether s is a name or an IP address, without a port, path or user.
func isBareHost(s string) bool {
	if strings.ContainsAny(s, "/:@ ") {
		return net.ParseIP(s) != nil
	}
	return s != ""
}

// implicitTLSPort reports whether mail servers on a port usually expect TLS from the first
// byte. 465 is the standard port (RFC 8314); Amazon SES and Resend also offer 2465.
func implicitTLSPort(port int) bool { return port == 465 || port == 2465 }

// smtpChannel sends each part as one email.
type smtpChannel struct {
	destination
	settings  smtpSettings
	fromAndTo string // header lines
	address   string
	secrets   secrets
	options   ChannelOptions
}

// Send submits one email. A server cannot deliver it before the final dot, so earlier
// failures are safe to retry. After the dot, only the server's reply shows whether it was
// accepted.
func (c *smtpChannel) Send(ctx context.Context, m Message, part int, text string) error {
	ctx, cancel := context.WithTimeout(ctx, c.options.Timeout)
	defer cancel()
	conn, err := netutil.Dial(ctx, "tcp", c.address)
	if err != nil {
		if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) {
			return notSent("cannot connect: timed out; check that your hosting provider allows outbound SMTP")
		}
		return cannotConnect(err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })()
	s, err := c.openSession(ctx, &limitedConn{conn, maxSessionBytes})
	if err != nil {
		return c.classifyError(ctx, err, NotSent)
	}
	dot, refused, err := c.writeMessage(s, m, part, text)
	if err != nil {
		return c.classifyError(ctx, err, NotSent)
	}
	if err := dot.Close(); err != nil {
		if err := c.classifyError(ctx, &stepError{"end of message", err}, MaybeSent); err != nil {
			return err
		}
	}
	conn.SetDeadline(time.Now().Add(time.Second)) // do not wait long for the reply to QUIT
	_ = s.Quit()
	if len(refused) > 0 {
		return &SendError{Class: PartlySent, Err: errors.New("the mail server rejected " + strings.Join(refused, "; "))}
	}
	return nil
}

// classifyError converts an SMTP failure to a *SendError. A 4xx reply is NotSent and a 5xx
// reply is Fatal. Any other failure gets noReplyClass, except that a 2xx reply to the final
// dot gives nil.
func (c *smtpChannel) classifyError(ctx context.Context, err error, noReplyClass Class) error {
	at, reply := new(stepError), new(textproto.Error)
	errors.As(err, &at)
	if !errors.As(err, &reply) {
		return &SendError{Class: noReplyClass, Err: errors.New(at.step + ": " + describeNetworkError(cmp.Or(ctx.Err(), err)) + c.encryptionHint(ctx, at))}
	}
	text := at.step + ": " + c.serverMessage(reply)
	switch reply.Code / 100 {
	case 5:
		return fatal(text)
	case 4:
		return notSent(text)
	case 2:
		if noReplyClass == MaybeSent { // a success code other than 250
			return nil
		}
	}
	return &SendError{Class: noReplyClass, Err: errors.New(text)}
}

// encryptionHint explains a failure that a wrong encryption setting causes, and returns
// "" for other failures. Such settings are not rejected at start-up, because a server
// may use any port.
func (c *smtpChannel) encryptionHint(ctx context.Context, at *stepError) string {
	s := c.settings
	_, plaintext := errors.AsType[tls.RecordHeaderError](at.err)
	switch {
	case at.step == stepTLS && plaintext:
		return fmt.Sprintf("; port %d starts in plain text: set encryption to starttls", s.Port)
	case at.step != stepGreeting || s.Encryption == "tls" || errors.Is(ctx.Err(), context.Canceled):
		return ""
	case implicitTLSPort(s.Port): // the server waits for a TLS handshake, and we wait for its greeting
		return fmt.Sprintf("; port %d normally requires implicit TLS, but encryption is %s: set encryption to tls", s.Port, s.Encryption)
	}
	return fmt.Sprintf("; if port %d requires implicit TLS, set encryption to tls", s.Port)
}

// serverMessage returns a reply as one line that is safe to show.
func (c *smtpChannel) serverMessage(reply *textproto.Error) string {
	return c.secrets.hideSecrets(oneLine(fmt.Sprintf("%d %s", reply.Code, reply.Msg)))
}

// stepError is an error with the SMTP step at which it happened.
type stepError struct {
	step string
	err  error
}

// Steps at which a wrong encryption setting causes a failure.
const (
	stepTLS      = "TLS"
	stepGreeting = "greeting"
)

func (s *stepError) Error() string { return s.step + ": " + s.err.Error() }
func (s *stepError) Unwrap() error { return s.err }
