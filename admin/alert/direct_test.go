package alert

import (
	"context"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// countingChannel counts its attempts, which end with err.
type countingChannel struct {
	name     string
	err      error
	attempts int
}

func (c *countingChannel) Name() string             { return c.name }
func (c *countingChannel) To() string               { return "nowhere" }
func (c *countingChannel) Mark() string             { return "" }
func (c *countingChannel) Split(m Message) []string { return []string{m.Text} }

func (c *countingChannel) Send(context.Context, Message, int, string) error {
	c.attempts++
	return c.err
}

// A direct alert needs no store. It is retried only where it certainly did not arrive, and
// follows the rules' quiet periods and repeat times.
func TestSendDirect(t *testing.T) {
	t.Parallel()
	good, down, unsure, quiet := &countingChannel{name: "good"}, &countingChannel{name: "down", err: notSent("refused")},
		&countingChannel{name: "unsure", err: doubtful("timed out")}, &countingChannel{name: "quiet"}
	now := time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)
	c := New(Options{Now: func() time.Time { return now }, Settings: Settings{
		Channels: []Channel{good, down, unsure, quiet},
		Rules:    []Rule{{Channels: []string{"quiet"}, Quiet: Quiet{11 * time.Hour, 12*time.Hour + time.Minute}}, {}},
	}})
	alert := store.Alert{At: now, Kind: "failing", Subject: "store-failing", Text: "it fails"}
	step := func(when string, after time.Duration, wantDone bool, want [4]int) {
		t.Helper()
		now = now.Add(after)
		done := c.SendDirect(t.Context(), alert)
		if got := [4]int{good.attempts, down.attempts, unsure.attempts, quiet.attempts}; done != wantDone || got != want {
			t.Errorf("%s: got %v and the attempts %v; want %v and %v", when, done, got, wantDone, want)
		}
	}
	step("at first", 0, false, [4]int{1, 1, 1, 0})
	step("during the backoff", time.Second, false, [4]int{1, 1, 1, 0})
	down.err = nil
	step("after the repair and the quiet period", time.Minute, true, [4]int{1, 2, 1, 1})
	alert.At = now
	step("another alert within the hour", time.Minute, false, [4]int{1, 2, 1, 1})
	step("after the hour", time.Hour, true, [4]int{2, 3, 2, 2})
	alert = store.Alert{At: now, Kind: KindChannelFailed, Subject: "unsure", Text: "it fails"}
	step("an alert about a channel", 0, true, [4]int{3, 4, 2, 3})
}
