package mcp

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// ping returns a request with the ID 7 and a padding value, which comes before the ID.
func ping(padding string) string {
	return `{"method":"ping","params":{"_meta":{"id":1,"pad":` + padding + `}},"jsonrpc":"2.0","id":7}`
}

func pingOfSize(size int) string {
	const tricky = `\"}]\\`
	return ping(`"` + tricky + strings.Repeat("x", size-len(ping(`""`))-len(tricky)) + `"`)
}

func pingOfDepth(depth int) string {
	return ping(strings.Repeat("[", depth-3) + strings.Repeat("]", depth-3))
}

func TestServerGoesOnAfterABadLine(t *testing.T) {
	t.Parallel()
	near, far := net.Pipe()
	served := make(chan error, 1)
	go func() { served <- Serve(t.Context(), opener(newHost(t)), "1", far, far) }()
	responses := bufio.NewReader(near)
	exchange := func(lines string) string {
		testkit.Must(io.WriteString(near, lines+"\n"))
		return testkit.Must(responses.ReadString('\n'))
	}
	for _, tt := range []struct{ name, lines, id, want string }{
		{"the longest line", pingOfSize(maxLineBytes), "7", `"result"`},
		{"a longer line", pingOfSize(maxLineBytes + 1), "7", "at most 16 MiB"},
		{"a long line that is not JSON", strings.Repeat("x", maxLineBytes+1), "null", "at most 16 MiB"},
		{"the deepest line", pingOfDepth(maxDepth), "7", `"result"`},
		{"a deeper line", pingOfDepth(maxDepth + 1), "7", "at most 1000 levels"},
		{"brackets that never close", strings.Repeat("[", 50_000), "null", "at most 1000 levels"},
		{"a line that is cut short", ping("1")[:30], "null", "one JSON value"},
		{"other JSON", `{"id":7}`, "null", "not a JSON-RPC 2.0 message"},
		{"a deep notification", strings.Replace(pingOfDepth(2000), `,"id":7`, "", 1) + "\n" + ping("1"), "7", `"result"`},
		{"white space", "\r\n " + ping("1") + " \r", "7", `"result"`},
	} {
		got := exchange(tt.lines)
		testkit.Contains(t, tt.name, got, tt.want)
		testkit.Contains(t, tt.name, got, `"id":`+tt.id)
		testkit.Contains(t, "after "+tt.name, exchange(ping("1")), `"result"`)
	}
	testkit.NoError(t, near.Close(), testkit.Receive(t, "the end of the server", served))
}

func TestServerGoesOnAfterABatch(t *testing.T) {
	t.Parallel()
	valid := "[" + ping("1") + "]"
	for _, tt := range []struct{ revision, batch, want string }{
		{"2025-03-26", valid, `[{"jsonrpc":"2.0","id":7,"result"`},
		{"2025-03-26", "[]", "a batch must have"},
		{"2025-03-26", "[1]", "a batch must have"},
		{"2025-03-26", "[" + ping("1") + "," + ping("1") + "]", "a batch must have"},
		{"2025-06-18", valid, "has no batches"},
	} {
		near, far := net.Pipe()
		served := make(chan error, 1)
		go func() { served <- Serve(t.Context(), opener(newHost(t)), "1", far, far) }()
		responses := bufio.NewReader(near)
		exchange := func(line string) string {
			testkit.Must(io.WriteString(near, line+"\n"))
			return testkit.Must(responses.ReadString('\n'))
		}
		exchange(`{"jsonrpc":"2.0","id":1,"method":"initialize","params":{"protocolVersion":"` + tt.revision + `","capabilities":{},"clientInfo":{"name":"c","version":"1"}}}`)
		testkit.Contains(t, tt.batch, exchange(tt.batch), tt.want)
		testkit.Contains(t, "after "+tt.batch, exchange(ping("1")), `"result"`)
		testkit.NoError(t, near.Close(), testkit.Receive(t, "the end of the server", served))
	}
}

func TestLongLineIsNotKept(t *testing.T) {
	t.Parallel()
	l := testkit.Must(readLine(bufio.NewReader(strings.NewReader(strings.Repeat("x", maxLineBytes+1)))))
	testkit.Equal(t, "kept bytes", len(l.text)+len(l.outline), maxOutlineBytes)
}

func TestLongListsAreRefusedWithTheirLimit(t *testing.T) {
	t.Parallel()
	c := connect(t, newHost(t))
	list := "[" + strings.Repeat(`"owner",`, 2000) + `"owner"]`
	for args, want := range map[string]string{
		`"to":` + list:                  "at most 100 recipients",
		`"to":["owner"],"refs":` + list: "at most 100 references",
		`"to":["owner"],"tags":` + list: "at most 1000 tags",
	} {
		testkit.Contains(t, "the error", c.try("mbx_send", `{"subject":"s","body":"b",%s}`, args).text, want)
	}
}

func TestConcurrentWaitsAreLimited(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	began, release := make(chan struct{}, 2*maxWaits), make(chan struct{})
	c := connectTo(t, func(ctx context.Context, fn func(host.Agent) error) error {
		began <- struct{}{}
		<-release
		return opener(h)(ctx, fn)
	})
	var calls sync.WaitGroup
	start := func(tool, args string) {
		calls.Go(func() {
			if _, err := c.session.CallTool(t.Context(), &mcp.CallToolParams{Name: tool, Arguments: json.RawMessage(args)}); err != nil {
				t.Error(err)
			}
		})
		testkit.Receive(t, "a call of "+tool, began)
	}
	for range maxWaits {
		start("mbx_wait", `{"timeout_seconds":0}`)
	}
	testkit.Contains(t, "one more", c.try("mbx_wait", "{}").text, fmt.Sprintf("at most %d calls of mbx_wait", maxWaits))
	start("mbx_stop", `{"id":"x"}`)
	close(release)
	calls.Wait()
	c.call("mbx_send", `{"to":["owner"],"subject":"s","body":"b"}`)
	c.call("mbx_wait", "{}")
}
