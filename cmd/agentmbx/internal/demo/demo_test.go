package demo

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
)

// makeDemoDir reports an unusable or nearly full temporary folder.
func TestDemoFolder(t *testing.T) {
	t.Parallel()
	tmp := t.TempDir()
	free := func(n int64) func(string) (int64, error) {
		return func(string) (int64, error) { return n, nil }
	}
	for _, tt := range []struct {
		name, tmp string
		free      int64
		want      string
	}{
		{"missing", filepath.Join(tmp, "none"), 1 << 40, "no such file or directory): set TMPDIR to a writable folder"},
		{"small", tmp, requiredSpace - 1, "has 199 MB free, but the demo needs 200 MB: free some space, or set TMPDIR"},
	} {
		if dir, err := makeDemoDir(tt.tmp, free(tt.free)); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %q, %v; want %q", tt.name, dir, err, tt.want)
		}
	}
	clitest.WantEmptyDir(t, tmp)
	dir, err := makeDemoDir(tmp, free(requiredSpace))
	if err != nil {
		t.Fatal(err)
	}
	if fi, err := os.Stat(dir); err != nil || fi.Mode().Perm() != 0o700 {
		t.Errorf("got %v, %v; want a folder for its user only", fi, err)
	}
}

// A timeout error includes each host's relay status.
func TestDemoDiagnosesTimeout(t *testing.T) {
	t.Parallel()
	d := &demo{dir: t.TempDir(), relay: &demoRelay{}}
	for name, to := range map[string]**demoHost{"home": &d.home, "work": &d.work} {
		s, err := d.newHost(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		defer s.close()
		*to = s
	}
	err := d.waitFor(t.Context(), time.Millisecond, "the condition", func() (bool, error) { return false, nil })
	if !errors.Is(err, errTimeout) || !strings.Contains(err.Error(), "for the condition: home: relay not set") || !strings.Contains(err.Error(), "work: relay not set") {
		t.Errorf("got %v; want a timeout with each host's relay status", err)
	}
}

// The progress line is cleared before the summary, and is not shown on a dumb terminal.
func TestDemoProgress(t *testing.T) {
	var both bytes.Buffer
	d := &demo{Streams: cmdutil.Streams{Out: &both, Err: &both}, progressShown: true}
	if err := d.printResult(); err != nil {
		t.Fatal(err)
	}
	if got := both.String(); !strings.HasPrefix(got, "\r"+strings.Repeat(" ", 63)+"\r   sent ") {
		t.Errorf("got %q; want a cleared line, then the count", got)
	}
	f, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0) // a character device, like a terminal
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for term, want := range map[string]bool{"xterm": true, "dumb": false} {
		t.Setenv("TERM", term)
		d := &demo{Streams: cmdutil.Streams{Out: f, Err: f}}
		d.showProgress("word")
		if d.progressShown != want {
			t.Errorf("TERM=%s: got shown %v; want %v", term, d.progressShown, want)
		}
		d = &demo{Streams: cmdutil.Streams{Out: &both, Err: f}}
		d.showProgress("word")
		if d.progressShown {
			t.Errorf("TERM=%s: progress was shown although stdout is redirected", term)
		}
	}
}

// deliveredMail returns messages and a snapshot in which all are delivered and confirmed.
func deliveredMail() ([]testMessage, mailSnapshot) {
	messages := []testMessage{
		{"id1", "one", "home", "work"},
		{"id2", "two", "work", "home"},
		{"id3", "three", "home", "work"},
	}
	l := mailSnapshot{map[string][]host.Message{}, map[string][]host.SentMessage{}}
	for _, w := range messages {
		m := host.Message{ID: w.id, Subject: w.subject}
		l.inbox[w.to] = append(l.inbox[w.to], m)
		l.sent[w.from] = append(l.sent[w.from], host.SentMessage{Message: m,
			Routes:        []host.Route{{Host: w.to, State: "confirmed"}},
			Confirmations: []host.Confirmation{{Recipient: "owner@" + w.to, State: host.StateDelivered}}})
	}
	return messages, l
}

// Lost, duplicated and unconfirmed messages are counted and reported with exit code 5.
func TestDemoCounts(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name    string
		change  func(l mailSnapshot)
		want    Counts
		message string
	}{
		{"all well", func(mailSnapshot) {}, Counts{3, 3, 0, 0, 3}, ""},
		{"other mail does not count", func(l mailSnapshot) {
			l.inbox["work"] = append(l.inbox["work"], host.Message{ID: "id9", Subject: "Undelivered to home: x"})
		}, Counts{3, 3, 0, 0, 3}, ""},
		{"lost", func(l mailSnapshot) { l.inbox["work"] = l.inbox["work"][1:] }, Counts{3, 2, 1, 0, 3}, "1 lost"},
		{"at the wrong host", func(l mailSnapshot) {
			l.inbox["home"] = append(l.inbox["home"], l.inbox["work"][0])
			l.inbox["work"] = l.inbox["work"][1:]
		}, Counts{3, 2, 1, 0, 3}, "1 lost"},
		{"twice", func(l mailSnapshot) { l.inbox["work"] = append(l.inbox["work"], l.inbox["work"][0]) }, Counts{3, 3, 0, 1, 3}, "1 duplicated"},
		{"three times", func(l mailSnapshot) {
			l.inbox["home"] = append(l.inbox["home"], l.inbox["home"][0], l.inbox["home"][0])
		}, Counts{3, 3, 0, 2, 3}, "2 duplicated"},
		{"twice, under another id", func(l mailSnapshot) {
			l.inbox["work"] = append(l.inbox["work"], host.Message{ID: "id8", Subject: "one"})
		}, Counts{3, 3, 0, 1, 3}, "1 duplicated"},
		{"one lost, one twice", func(l mailSnapshot) { l.inbox["work"][0] = l.inbox["work"][1] }, Counts{3, 2, 1, 1, 3}, "1 lost, 1 duplicated"},
		{"no receipt", func(l mailSnapshot) { l.sent["home"][0].Confirmations = nil }, Counts{3, 3, 0, 0, 2}, "1 not confirmed"},
		{"still in flight", func(l mailSnapshot) { l.sent["home"][0].Routes[0].State = "relay-accepted" }, Counts{3, 3, 0, 0, 2}, "1 not confirmed"},
		{"missing from the sender's records", func(l mailSnapshot) { l.sent["work"] = nil }, Counts{3, 3, 0, 0, 2}, "1 not confirmed"},
		{"nothing there", func(l mailSnapshot) { clear(l.inbox); clear(l.sent) }, Counts{3, 0, 3, 0, 0}, "3 lost"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			messages, l := deliveredMail()
			tt.change(l)
			c := countMessages(messages, l)
			if c != tt.want {
				t.Errorf("got %+v; want %+v", c, tt.want)
			}
			var out bytes.Buffer
			d := &demo{Streams: cmdutil.Streams{Out: &out}, result: Result{Counts: c}}
			err := d.printResult()
			want := 0
			if tt.message != "" {
				want = 5
			}
			if code := cmdutil.ExitCode(err); code != want {
				t.Errorf("got exit code %d (%v); want %d", code, err, want)
			}
			if err != nil && !strings.Contains(err.Error(), tt.message) {
				t.Errorf("got %q; want %q in it", err, tt.message)
			}
			if !strings.Contains(out.String(), "lost") {
				t.Errorf("got %q; want the counts, also when they are bad", out.String())
			}
		})
	}
}
