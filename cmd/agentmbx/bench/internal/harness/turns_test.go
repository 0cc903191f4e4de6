package harness

import (
	"context"
	"io"
	"runtime"
	"strings"
	"testing"
)

// channelPeer replaces NATS. Its server is unused, and its messages pass through a channel.
var channelPeer = Peer{
	Name: "channel",
	Note: "The channel stores nothing.",
	Serve: func(ctx context.Context, _ string, ready func(string)) error {
		ready("nothing")
		<-ctx.Done()
		return nil
	},
	Converse: func(context.Context, string, Tool) (Messenger, error) {
		return make(channelMessenger, 2), nil
	},
}

type channelMessenger chan string

func (c channelMessenger) Send(_ context.Context, _, _, text string) error {
	c <- text
	return nil
}

func (c channelMessenger) Wait(context.Context, string) ([]byte, error) { return []byte(<-c), nil }
func (c channelMessenger) Ack(context.Context, string, []byte) error    { return nil }

//test:slow
func TestQuickHostRun(t *testing.T) {
	binary := relayBinary(t)
	idle := "- An idle daemon of earlier wakes "
	if runtime.GOOS != "linux" {
		idle = "only on Linux"
	}
	for row, wants := range map[string][]string{
		"turn":  {"| relay | earlier | 2 | ", "| relay | channel | 2 | ", " | 1.00 | 1.00 |\n"},
		"short": {"| relay, no pauses, short | earlier | 2 | "},
		"long":  {"| relay, no pauses, long | earlier | 3 | "},
		"lan":   {"| LAN | earlier | 2 | "},
		"idle":  {idle},
	} {
		t.Run(row, func(t *testing.T) {
			t.Parallel()
			var out strings.Builder
			args := []string{"-hosts", "-quick", "-only", row, "-bin", binary, "-peer-cli", "channel", "-dir", t.TempDir()}
			if err := Run(t.Context(), args, &out, io.Discard, channelPeer); err != nil {
				t.Fatal(err)
			}
			for _, want := range wants {
				if !strings.Contains(out.String(), want) {
					t.Errorf("got\n%s\nwant it to contain %q", &out, want)
				}
			}
		})
	}
}

func TestWrongMessageFailsTheTurn(t *testing.T) {
	messages := make(channelMessenger, 2)
	messages <- "stale"
	c := conversation{Messenger: messages}
	_, err := c.takeTurn(t.Context(), 0)
	if want := `right expected "turn 000001" and received "stale"`; err == nil || err.Error() != want {
		t.Errorf("got %v; want %s", err, want)
	}
}
