package alert_test

import (
	"bufio"
	"cmp"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
)

// mailServer is a mock SMTP server whose replies to chosen commands can be scripted.
type mailServer struct {
	port    string
	config  *tls.Config
	acts    map[string]string // by line or command: a reply, "close", "reset" or "hang"
	hanging chan struct{}     // closed when the server starts to hang

	mu       sync.Mutex
	mails    []string // messages whose final dot arrived
	sessions int
	said     []string
}

// newMailServer starts a mailServer. With secure, it uses implicit TLS.
func newMailServer(t testing.TB, config *tls.Config, secure bool, acts map[string]string) *mailServer {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(l.Addr().String())
	s := &mailServer{port: port, config: config, acts: acts, hanging: make(chan struct{})}
	var sessions sync.WaitGroup
	sessions.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			sessions.Go(func() {
				defer c.Close()
				if secure {
					s.serve(c, tls.Server(c, config))
				} else {
					s.serve(c, c)
				}
			})
		}
	})
	t.Cleanup(func() { l.Close(); sessions.Wait() })
	return s
}

func (s *mailServer) received() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mails
}

// commands returns the lines received so far. QUIT may arrive after Send has returned.
func (s *mailServer) commands() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.said
}

// replyTo replies to a line and reports whether the session continues.
func (s *mailServer) replyTo(wire, c net.Conn, line, reply string) bool {
	word, _, _ := strings.Cut(line, " ")
	if word == "HELO" { // the client's fallback after EHLO fails
		word = "EHLO"
	}
	switch act := cmp.Or(s.acts[line], s.acts[word]); act {
	case "close":
		return false
	case "reset":
		wire.(*net.TCPConn).SetLinger(0)
		return false
	case "hang":
		close(s.hanging)
		io.Copy(io.Discard, wire)
		return false
	default:
		reply = cmp.Or(act, reply)
	}
	if reply != "" {
		fmt.Fprintf(c, "%s\r\n", reply)
	}
	return true
}

// defaultReplies holds the default reply to each command.
var defaultReplies = map[string]string{
	"EHLO":     "250-mail.example.org\r\n250-SMTPUTF8\r\n250-STARTTLS\r\n250 AUTH LOGIN PLAIN",
	"STARTTLS": "220 ready", "AUTH": "235 welcome", "DATA": "354 go on", "QUIT": "221 bye",
}

func (s *mailServer) serve(wire, c net.Conn) {
	s.mu.Lock()
	s.sessions++
	s.mu.Unlock()
	if !s.replyTo(wire, c, "greeting", "220 mail.example.org") {
		return
	}
	for in := bufio.NewReader(c); ; {
		line, err := in.ReadString('\n')
		if err != nil {
			return
		}
		line = strings.TrimSpace(line)
		s.mu.Lock()
		s.said = append(s.said, line)
		s.mu.Unlock()
		word, _, _ := strings.Cut(line, " ")
		if !s.replyTo(wire, c, line, cmp.Or(defaultReplies[word], "250 ok")) {
			return
		}
		switch {
		case word == "STARTTLS" && s.acts[word] == "":
			c = tls.Server(c, s.config)
			in = bufio.NewReader(c)
		case word == "DATA" && s.acts[word] == "":
			if !s.replyTo(wire, c, "text", "") || !s.readMessage(in) || !s.replyTo(wire, c, "dot", "250 queued") {
				return
			}
		}
	}
}

// readMessage reads a message and reports whether its final dot arrived.
func (s *mailServer) readMessage(in *bufio.Reader) bool {
	for mail := ""; ; {
		line, err := in.ReadString('\n')
		if err != nil {
			return false
		}
		if line == ".\r\n" {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.mails = append(s.mails, mail)
			return true
		}
		mail += strings.TrimPrefix(line, ".")
	}
}
