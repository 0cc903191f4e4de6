package demo

import (
	"context"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// testMessage is a sent message that must arrive exactly once. Its subject is unique.
type testMessage struct {
	id, subject string
	from, to    string // host names
}

// Result is what `demo --json` prints.
type Result struct {
	Counts
	RelayKills int     `json:"relay_kills"`
	HostKills  int     `json:"host_kills"`
	Rotations  int     `json:"key_rotations"`
	Backups    int     `json:"backups"`
	Restores   int     `json:"restores"`
	Seconds    float64 `json:"seconds"`
	Folder     string  `json:"folder,omitempty"` // set only with --keep
}

// Counts tallies the outcomes of the demo's messages.
type Counts struct {
	Sent       int `json:"sent"`
	Delivered  int `json:"delivered"` // in the recipient's mailbox
	Lost       int `json:"lost"`      // missing from the recipient's mailbox
	Duplicated int `json:"duplicated"`
	Confirmed  int `json:"confirmed"` // the sender has a signed receipt
}

// mailSnapshot holds the received and sent mail of both hosts, by host name.
type mailSnapshot struct {
	inbox map[string][]host.Message
	sent  map[string][]host.SentMessage
}

// countMessages compares the sent messages with a snapshot. It matches subjects as well as
// IDs, to detect a duplicate with a different ID.
func countMessages(messages []testMessage, l mailSnapshot) (c Counts) {
	type mailKey struct{ host, word string }
	ids, subjects := map[mailKey]int{}, map[mailKey]int{}
	confirmed := map[mailKey]bool{}
	for name, msgs := range l.inbox {
		for _, m := range msgs {
			ids[mailKey{name, m.ID}]++
			subjects[mailKey{name, m.Subject}]++
		}
	}
	for name, msgs := range l.sent {
		for _, m := range msgs {
			ok := len(m.Routes) > 0 && len(m.Confirmations) > 0
			for _, r := range m.Routes {
				ok = ok && r.State == "confirmed"
			}
			confirmed[mailKey{name, m.ID}] = ok
		}
	}
	for _, w := range messages {
		c.Sent++
		if ids[mailKey{w.to, w.id}] > 0 {
			c.Delivered++
		} else {
			c.Lost++
		}
		c.Duplicated += max(0, max(ids[mailKey{w.to, w.id}], subjects[mailKey{w.to, w.subject}])-1)
		if confirmed[mailKey{w.from, w.id}] {
			c.Confirmed++
		}
	}
	return c
}

// allConfirmed reports whether every message was delivered and confirmed.
func (c Counts) allConfirmed() bool { return c.Delivered == c.Sent && c.Confirmed == c.Sent }

// checkDelivery returns an error unless every message arrived exactly once and was confirmed.
func (c Counts) checkDelivery() error {
	if c.Lost == 0 && c.Duplicated == 0 && c.allConfirmed() {
		return nil
	}
	return errkind.Unhealthy(fmt.Errorf("of %s, %d lost, %d duplicated and %d not confirmed: run agentmbx demo --keep and read the logs in its folder",
		display.Plural(c.Sent, "message"), c.Lost, c.Duplicated, c.Sent-c.Confirmed))
}

// String returns the demo's closing summary.
func (r Result) String() string {
	return fmt.Sprintf(`   sent       %5d
   delivered  %5d   in the recipient's mailbox
   confirmed  %5d   the sender has the receiving host's signed receipt
   lost       %5d
   duplicated %5d

The relay was killed %s, a host %s, one host changed its keys, and the relay's
store was lost and restored from a backup. The demo took %.0f seconds.
`, r.Sent, r.Delivered, r.Confirmed, r.Lost, r.Duplicated, timesText(r.RelayKills), timesText(r.HostKills), r.Seconds)
}

func timesText(n int) string {
	switch n {
	case 1:
		return "once"
	case 2:
		return "twice"
	}
	return display.Plural(n, "time")
}

// readMail reads both hosts' received and sent mail.
func (d *demo) readMail(ctx context.Context) (l mailSnapshot, err error) {
	l = mailSnapshot{map[string][]host.Message{}, map[string][]host.SentMessage{}}
	for _, s := range []*demoHost{d.home, d.work} {
		if l.inbox[s.name], err = readInbox(ctx, s.host); err != nil {
			return l, err
		}
		if l.sent[s.name], err = s.host.SentMails(ctx, len(d.sent)+1); err != nil {
			return l, err
		}
	}
	return l, nil
}

func readInbox(ctx context.Context, h *host.Host) (all []host.Message, err error) {
	for after := ""; ; {
		page, err := h.Inbox(ctx, demoMailbox, after, true, 500)
		if err != nil || len(page) == 0 {
			return all, err
		}
		all = append(all, page...)
		after = page[len(page)-1].ID
	}
}

// diagnoseTimeout describes each host's connection to the relay and the oldest unconfirmed
// message.
func (d *demo) diagnoseTimeout(ctx context.Context) string {
	var parts []string
	for _, s := range []*demoHost{d.home, d.work} {
		for _, c := range host.Doctor(ctx, host.Options{Home: s.dir, Version: cmdutil.Version}).Checks {
			if strings.HasPrefix(c.Name, "relay") {
				parts = append(parts, fmt.Sprintf("%s: %s %s", s.name, c.Name, c.Text))
			}
		}
	}
	for _, w := range d.sent {
		from := d.home
		if w.from == d.work.name {
			from = d.work
		}
		m, err := from.host.SentMail(ctx, w.id)
		if err != nil {
			parts = append(parts, err.Error())
			break
		}
		if len(m.Routes) != 1 || m.Routes[0].State == "confirmed" {
			continue
		}
		r := m.Routes[0]
		text := fmt.Sprintf("%q from %s is %s after %s", w.subject, w.from, r.State, display.Plural(r.Attempts, "attempt"))
		if r.Error != "" {
			text += ": " + r.Error
		}
		parts = append(parts, text)
		break
	}
	return strings.Join(parts, "; ")
}

// currentCounts counts the messages now in the hosts' databases.
func (d *demo) currentCounts(ctx context.Context) (Counts, error) {
	l, err := d.readMail(ctx)
	return countMessages(d.sent, l), err
}
