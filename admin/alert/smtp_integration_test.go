//go:build integration && linux

package alert_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

type mailpit struct {
	service
	port    string
	options alert.ChannelOptions
}

// startMailpit starts a server that requires the user relay with the password marker.
func startMailpit(t *testing.T, port string, flags ...string) mailpit {
	t.Helper()
	s := mailpit{service: newService(t), port: port}
	s.options.Roots = s.certificate()
	s.start([]string{port, "8025"}, "mailpit", append([]string{
		"--disable-version-check", "--smtp-disable-rdns", "--listen", s.host + ":8025", "--smtp", s.host + ":" + port,
		"--smtp-tls-cert", "cert.pem", "--smtp-tls-key", "key.pem", "--smtp-auth-file", s.file("users", "relay:"+marker+"\n"),
	}, flags...)...)
	return s
}

func (s mailpit) send(encryption, password string, m alert.Message) error {
	s.t.Helper()
	ch := open(s.t, fmt.Sprintf(`{"type":"smtp","host":%q,"port":%s,"encryption":%q,"user":"relay","password":%q,"from":"relay@example.org","to":["ann@example.org","bob@example.org"]}`,
		s.host, s.port, encryption, password), s.options)
	err := ch.Send(s.t.Context(), m, 0, m.Text)
	checkSafeError(s.t, ch, err)
	return err
}

func (s mailpit) api(path string, into any) {
	s.t.Helper()
	testkit.NoError(s.t, json.Unmarshal(s.get("http://"+s.host+":8025/api/v1/"+path), into))
}

func TestIntegrationMailpit(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ name, port, flag, encryption string }{
		{"implicit TLS inferred", "2465", "--smtp-require-tls", ""},
		{"implicit TLS set", "1025", "--smtp-require-tls", "tls"},
		{"STARTTLS inferred", "2587", "--smtp-require-starttls", ""},
		{"STARTTLS on a TLS port", "2465", "--smtp-require-starttls", "starttls"},
		{"no encryption", "1025", "--smtp-auth-allow-insecure", "none"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			s := startMailpit(t, tt.port, tt.flag)
			m := backupFailed
			m.Subject = "tägliche Sicherung 語 a_b? " + strings.Repeat("🙂", 30)
			m.Text = "première ligne\n.\n..two dots = 🙂\n" + strings.Repeat("語", 2000)
			if err := s.send(tt.encryption, "wrong", m); resultOf(err) != "fatal" || !strings.HasPrefix(err.Error(), "AUTH: 535") {
				t.Errorf("wrong password: got %s (%v); want a fatal 535", resultOf(err), err)
			}
			testkit.NoError(t, s.send(tt.encryption, marker, m))
			var list struct{ Total int }
			s.api("messages", &list)
			testkit.Equal(t, "messages", list.Total, 1)
			var got struct {
				Subject, Text, MessageID, Username string
				To                                 []struct{ Address string }
			}
			s.api("message/latest", &got)
			testkit.Equal(t, "subject", got.Subject, "relay.example.org: backup-failed "+m.Subject)
			testkit.Equal(t, "text", strings.ReplaceAll(got.Text, "\r\n", "\n"), m.Text+"\n")
			testkit.Equal(t, "Message-ID", got.MessageID, m.ID+".1@example.org")
			testkit.Equal(t, "user", got.Username, "relay")
			testkit.Equal(t, "recipients", fmt.Sprint(got.To), "[{ann@example.org} {bob@example.org}]")
		})
	}
}

func TestIntegrationMailpitWrongEncryption(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, port, flag, encryption string
		timeout                      time.Duration // shortened where the server stays silent
		want                         string
	}{
		{"STARTTLS to a TLS port", "2465", "--smtp-require-tls", "starttls", 3 * time.Second, "port 2465 normally requires implicit TLS, but encryption is starttls: set encryption to tls"},
		{"TLS on an unusual port", "1025", "--smtp-require-tls", "", 3 * time.Second, "if port 1025 requires implicit TLS, set encryption to tls"},
		{"TLS to a STARTTLS port", "2587", "--smtp-require-starttls", "tls", 0, "port 2587 starts in plain text: set encryption to starttls"},
		{"no encryption to a STARTTLS port", "2587", "--smtp-require-starttls", "none", 0, "STARTTLS"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			s := startMailpit(t, tt.port, tt.flag)
			s.options.Timeout = tt.timeout
			if err := s.send(tt.encryption, marker, backupFailed); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v; want an error with %q", err, tt.want)
			}
		})
	}
}

func TestIntegrationMailpitRejectsOneRecipient(t *testing.T) {
	t.Parallel()
	s := startMailpit(t, "2587", "--smtp-allowed-recipients", "^bob@")
	if err := s.send("", marker, backupFailed); resultOf(err) != "partly" || !strings.Contains(err.Error(), "ann@example.org: 550") {
		t.Errorf("got %s (%v); want it delivered to all but ann", resultOf(err), err)
	}
	var got struct{ Text string }
	s.api("message/latest", &got)
	if !strings.Contains(got.Text, "ann@example.org: 550") {
		t.Errorf("got %q; want the rejected address in the text", got.Text)
	}
}
