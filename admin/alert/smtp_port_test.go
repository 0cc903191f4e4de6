package alert

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
)

// TestEncryptionForPort checks what a channel sends first, and its error when the server
// then hangs up. The channel dials a test listener, because port 465 requires root.
func TestEncryptionForPort(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		settings string
		port     string
		tls      bool
		hint     string
	}{
		{`"port":465`, "465", true, ""},
		{`"port":"2465","encryption":" "`, "2465", true, ""},
		{`"encryption":"tls"`, "465", true, ""},
		{`"port":587,"encryption":"tls"`, "587", true, ""},
		{`"port":0`, "587", false, "if port 587 requires implicit TLS"},
		{`"port":2587`, "2587", false, "if port 2587 requires implicit TLS"},
		{`"port":465,"encryption":"starttls"`, "465", false, "port 465 normally requires implicit TLS, but encryption is starttls: set encryption to tls"},
		{`"port":2465,"encryption":"none"`, "2465", false, "port 2465 normally requires implicit TLS, but encryption is none: set encryption to tls"},
	} {
		t.Run(tt.settings, func(t *testing.T) {
			t.Parallel()
			all, err := NewChannels(fmt.Appendf(nil, `{"ops":{"type":"smtp","host":"127.0.0.1","from":"a@example.org","to":["b@example.org"],%s}}`, tt.settings), ChannelOptions{})
			if err != nil {
				t.Fatal(err)
			}
			ch := all[0].(*smtpChannel)
			if want := "127.0.0.1:" + tt.port; ch.address != want {
				t.Errorf("got address %s; want %s", ch.address, want)
			}
			l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			ch.address = l.Addr().String()
			result := make(chan error, 1)
			go func() { result <- ch.Send(t.Context(), Message{}, 0, "x") }()
			conn, err := l.AcceptTCP()
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			conn.CloseWrite()
			sent, _ := io.ReadAll(conn)
			const handshakeRecord = "\x16"
			if got := strings.HasPrefix(string(sent), handshakeRecord); got != tt.tls {
				t.Errorf("starts with a TLS handshake: got %t; want %t", got, tt.tls)
			}
			if err := <-result; ClassOf(err) != NotSent || !strings.Contains(err.Error(), tt.hint) {
				t.Errorf("got %v; want a retryable error with %q", err, tt.hint)
			}
		})
	}
}
