package hostcmd

import (
	"bytes"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
)

func TestPrintSentList(t *testing.T) {
	m := host.SentMessage{Message: host.Message{ID: "01", Subject: "Ready"}, Routes: []host.Route{{Host: "studio", State: "queued", Error: "offline"}}}
	var out, stderr bytes.Buffer
	if err := printSentList(cmdutil.Streams{Out: &out, Err: &stderr}, sentList{Messages: []host.SentMessage{m}, More: true}); err != nil {
		t.Fatal(err)
	}
	if want := "ID  WHERE          SUBJECT\n01  studio queued  Ready (studio: offline)\n"; out.String() != want {
		t.Errorf("got %q; want %q", out.String(), want)
	}
	if want := "older messages are not shown: raise --limit to see them\n"; stderr.String() != want {
		t.Errorf("got %q on stderr; want %q", stderr.String(), want)
	}
}
