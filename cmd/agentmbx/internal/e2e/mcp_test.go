package e2e

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// mcpClient is connected to an `agentmbx mcp` process.
type mcpClient struct {
	t       *testing.T
	session *mcp.ClientSession
}

func connectMCP(h *homeDir, mailbox string) mcpClient {
	client := mcp.NewClient(&mcp.Implementation{Name: "test"}, nil)
	transport := &mcp.CommandTransport{Command: h.command("mcp", "--mailbox", mailbox), TerminateDuration: testkit.Timeout}
	return mcpClient{h.t, testkit.Must(client.Connect(h.t.Context(), transport, nil))}
}

func (c mcpClient) close() { testkit.NoError(c.t, c.session.Close()) }

// toolResult has the fields of every tool's result that the tests read.
type toolResult struct {
	ID             string
	VerifiedHost   string `json:"verified_host"`
	NextOffset     int    `json:"next_offset"`
	NextAfter      string `json:"next_after"`
	DetailsOmitted bool   `json:"details_omitted"`
	TimedOut       bool   `json:"timed_out"`
	Repeated       bool
	Changed        bool
	SenderRemoved  bool `json:"sender_removed"`
	Warnings       []string
	Untrusted      struct{ Body string }
	Message        *toolResult
	Messages       []toolResult
}

func (c mcpClient) try(tool, args string) (text string, failed bool) {
	c.t.Helper()
	r, err := c.session.CallTool(c.t.Context(), &mcp.CallToolParams{Name: tool, Arguments: json.RawMessage(args)})
	testkit.NoError(c.t, err)
	text = r.Content[0].(*mcp.TextContent).Text
	if len(text) > 8<<10 {
		c.t.Errorf("%s returned %d bytes; want at most 8 KiB", tool, len(text))
	}
	return text, r.IsError
}

func (c mcpClient) call(tool, format string, values ...any) (r toolResult) {
	c.t.Helper()
	text, failed := c.try(tool, fmt.Sprintf(format, values...))
	if failed {
		c.t.Fatalf("%s: %s", tool, text)
	}
	testkit.NoError(c.t, json.Unmarshal([]byte(text), &r))
	return r
}

func (c mcpClient) wantError(tool, args, want string) {
	c.t.Helper()
	if text, failed := c.try(tool, args); !failed || !strings.Contains(text, want) {
		c.t.Errorf("%s %.80s: got %q; want an error with %q", tool, args, text, want)
	}
}

func (c mcpClient) readParts(id string, details bool) (text string) {
	for offset := 0; ; {
		part := c.call("mbx_read", `{"id":%q,"offset":%d,"details":%t}`, id, offset, details)
		text += part.Untrusted.Body
		if offset = part.NextOffset; offset == 0 {
			return text
		}
	}
}

func TestMCPActsOnlyAsItsMailbox(t *testing.T) {
	t.Parallel()
	h := newHome(t, "home")
	c := connectMCP(h, "worker")
	defer c.close()
	secret := testkit.Must(h.send(h, "secret"))
	for _, tool := range []string{"mbx_read", "mbx_ack", "mbx_thread", "mbx_sent", "mbx_stop"} {
		c.wantError(tool, `{"id":"`+secret+`"}`, "no such message")
		c.wantError(tool, `{"id":"0"}`, "mbx_inbox")
	}
	for _, bad := range []struct{ tool, args, want string }{
		{"mbx_reply", `{"id":"` + secret + `","body":"x"}`, "no such message"},
		{"mbx_inbox", `{"mailbox":"owner"}`, "mailbox"},
		{"mbx_inbox", `{"after":"` + secret + `"}`, "no such message"},
		{"mbx_inbox", `{"limit":0}`, "limit"},
		{"mbx_inbox", `[]`, "correct the arguments"},
		{"mbx_read", `{}`, "id"},
		{"mbx_read", `{"id":null}`, "correct the arguments"},
		{"mbx_read", `{"id":"0","offset":-1}`, "offset"},
		{"mbx_read", `{"id":"0","lease_seconds":4000000000}`, "24 hours"},
		{"mbx_send", `{"to":["owner"],"subject":"s","body":"b","from":"owner"}`, "from"},
		{"mbx_send", `{"to":["x@home"],"subject":"s","body":"b"}`, "2 to 40"},
		{"mbx_send", `{"to":["owner"],"subject":"two\nlines","body":"b"}`, "put the rest in the body"},
		{"mbx_send", `{"to":["owner@nowhere"],"subject":"s","body":"b"}`, "mbx_whoami"},
		{"mbx_send", `{"to":["owner"],"subject":"s","body":"b","kind":"order"}`, "request"},
		{"mbx_send", `{"to":["owner"],"subject":"s","body":"` + strings.Repeat("x", 300_000) + `"}`, "256 KiB"},
	} {
		c.wantError(bad.tool, bad.args, bad.want)
	}
	for _, tool := range []string{"mbx_inbox", "mbx_sent"} {
		for _, args := range []string{`null`, `{"after":null}`, `{"after": null, "limit": 1}`} {
			testkit.Equal(t, tool, len(c.call(tool, "%s", args).Messages), 0)
		}
	}
	testkit.EqualSlices(t, "deliveries", h.column[string]("SELECT state FROM deliveries"), []string{"delivered"})

	h.run("mailbox", "remove", "worker")
	for _, tool := range []string{"mbx_whoami", "mbx_inbox", "mbx_wait"} {
		c.wantError(tool, "{}", "mailbox add worker")
	}
}

func TestMCPPagesLongMail(t *testing.T) {
	t.Parallel()
	c := connectMCP(newHome(t, "home"), "worker")
	defer c.close()
	body, tag := strings.Repeat("é😀<\r\n\x1b\"", 5000), strings.Repeat("t", 40_000)
	var ids []string
	for range 15 {
		ids = append(ids, c.call("mbx_send", `{"to":["worker"],"subject":"s","thread":"long","body":%s,"tags":[%q]}`, testkit.Must(json.Marshal(body)), tag).ID)
	}
	testkit.Equal(t, "details omitted", c.call("mbx_wait", "{}").Message.DetailsOmitted, true)
	testkit.Equal(t, "the body is exact", c.readParts(ids[0], false) == body, true)
	testkit.Contains(t, "details", c.readParts(ids[0], true), tag)
	c.wantError("mbx_read", `{"id":"`+ids[0]+`","offset":1}`, "next_offset")
	c.wantError("mbx_sent", `{"id":"`+ids[0]+`","offset":999999}`, "next_offset")
	for tool, args := range map[string]string{"mbx_thread": `"id":"long"`, "mbx_inbox": `"limit":4`, "mbx_sent": `"limit":5`} {
		var got []string
		for after := ""; got == nil || after != ""; {
			page := c.call(tool, `{%s,"after":%q}`, args, after)
			if len(page.Messages) == 0 {
				t.Fatalf("%s returned an empty page", tool)
			}
			for _, m := range page.Messages {
				got = append(got, m.ID)
			}
			after = page.NextAfter
		}
		if tool == "mbx_sent" {
			slices.Reverse(got)
		}
		testkit.EqualSlices(t, tool, got, ids)
	}
}

func TestMCPWaitEndsWhenThePeerIsRemoved(t *testing.T) {
	t.Parallel()
	_, work := homesOnRelay(t, serve(t, t.TempDir()))
	c := connectMCP(work, "worker")
	id := c.call("mbx_send", `{"to":["owner@home"],"subject":"s","body":"b","needs_reply":true}`).ID
	testkit.WaitUntil(t, "the question is confirmed", func() bool {
		return work.column[string]("SELECT state FROM routes")[0] == "confirmed"
	})
	testkit.Equal(t, "timed out while paired", c.call("mbx_wait", `{"thread":%q,"timeout_seconds":0}`, id).TimedOut, true)
	work.run("peers", "remove", "home")
	text, failed := c.try("mbx_wait", fmt.Sprintf(`{"thread":%q}`, id))
	testkit.Equal(t, "failed", failed, true)
	testkit.Contains(t, "error", text, "no reply can arrive: home is no longer paired")
}

func TestMCPSurvivesAStoppedDaemonAndARotation(t *testing.T) {
	t.Parallel()
	home, work := homesOnRelay(t, serve(t, t.TempDir()))
	c := connectMCP(work, "worker")
	defer c.close()
	testkit.Equal(t, "timed out", c.call("mbx_wait", `{"timeout_seconds":0}`).TimedOut, true)
	home.run("send", "worker@work", "--subject", "s", "--body", "task")
	var task *toolResult
	testkit.WaitUntil(t, "the task arrives", func() bool {
		task = c.call("mbx_wait", `{"timeout_seconds":600}`).Message
		return task != nil
	})
	testkit.Equal(t, "task", task.VerifiedHost+" "+task.Untrusted.Body, "home task")

	work.daemon.Stop()
	work.run("rotate-key")
	c.wantError("mbx_wait", "{}", "run agentmbx daemon")
	c.wantError("mbx_reply", `{"id":"`+task.ID+`","body":"done"}`, "do not send it again")
	testkit.Equal(t, "repeated", c.call("mbx_reply", `{"id":%q,"body":"again"}`, task.ID).Repeated, true)
	testkit.Equal(t, "changed", c.call("mbx_ack", `{"id":%q}`, task.ID).Changed, false)
	work.start("--no-lan")
	testkit.Equal(t, "reply", home.run("next", "--wait", "--timeout", testkit.Timeout.String(), "--raw"), "done")

	testkit.WaitUntil(t, "the reply is confirmed", func() bool { return work.pendingWork() == "" })
	home.run("send", "worker@work", "--subject", "s", "--body", "from a thief")
	work.run("inbox", "worker", "--wait", "--timeout", testkit.Timeout.String())
	id := c.call("mbx_inbox", "{}").Messages[0].ID
	testkit.Contains(t, "removal", work.run("peers", "remove", "home"), "withheld 1 open message")
	alert := c.call("mbx_wait", "{}").Message
	testkit.Contains(t, "the alert for the reply that home had not acked", alert.Untrusted.Body, "agentmbx resend --to home")
	c.call("mbx_ack", `{"id":%q}`, alert.ID)
	testkit.Equal(t, "timed out after the removal", c.call("mbx_wait", `{"timeout_seconds":0}`).TimedOut, true)
	testkit.Equal(t, "listed", len(c.call("mbx_inbox", "{}").Messages), 0)
	testkit.Equal(t, "marked", c.call("mbx_read", `{"id":%q}`, id).SenderRemoved, true)
	testkit.Contains(t, "status", work.run("status"), "worker 0 (1 withheld)")
	testkit.Contains(t, "withheld", work.run("inbox", "worker", "--withheld"), "owner@home (removed)")
	testkit.Contains(t, "warning", fmt.Sprint(c.call("mbx_reply", `{"id":%q,"body":"done"}`, id).Warnings), "no reply was sent")
	testkit.Equal(t, "changed after the reply", c.call("mbx_ack", `{"id":%q}`, id).Changed, false)
	runToEnd(t, work.command("reply", id, "--ack", "--body", "done")).want(t, 0, "no reply was sent")
}
