package clitest

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Notices receives what a service sends to systemd.
type Notices struct {
	Path string // the value for NOTIFY_SOCKET

	t        *testing.T
	messages chan string
}

// ListenAsSystemd opens a notification socket until the test ends.
func ListenAsSystemd(t *testing.T) *Notices {
	t.Helper()
	dir, err := os.MkdirTemp("", "notify") // t.TempDir may be too long for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	n := &Notices{Path: filepath.Join(dir, "socket"), t: t, messages: make(chan string, 1<<16)}
	conn, err := net.ListenPacket("unixgram", n.Path)
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(n.messages)
		for b := make([]byte, 4096); ; {
			size, _, err := conn.ReadFrom(b)
			if err != nil { // the test has ended
				return
			}
			n.messages <- string(b[:size])
		}
	}()
	t.Cleanup(func() {
		if err := errors.Join(conn.Close(), os.RemoveAll(dir)); err != nil {
			t.Error(err)
		}
		for range n.messages {
		}
	})
	return n
}

// Await returns the next messages, one per line, up to the first that contains text.
func (n *Notices) Await(text string) string {
	n.t.Helper()
	var seen strings.Builder
	for timeout := time.After(testkit.Timeout); ; {
		select {
		case message := <-n.messages:
			seen.WriteString(message + "\n")
			if strings.Contains(message, text) {
				return seen.String()
			}
		case <-timeout:
			n.t.Fatalf("systemd got %q; want %q", &seen, text)
		}
	}
}
