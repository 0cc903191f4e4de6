package mcp

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// client is connected to its own server for the mailbox owner.
type client struct {
	t       *testing.T
	session *mcp.ClientSession
	close   func()
}

func opener(h *host.Host) Opener {
	return func(_ context.Context, fn func(host.Agent) error) error { return fn(h.Agent("owner")) }
}

func connect(t *testing.T, h *host.Host) client { return connectTo(t, opener(h)) }

func connectTo(t *testing.T, open Opener) client {
	near, far := net.Pipe()
	ctx, interrupt := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := Serve(ctx, open, "1", readUntilDone(ctx, far), far); err != nil {
			t.Error(err)
		}
	}()
	c := client{t: t, close: func() {
		interrupt()
		testkit.Receive(t, "the end of the server", done)
		testkit.NoError(t, near.Close())
	}}
	t.Cleanup(c.close)
	c.session = testkit.Must(mcp.NewClient(&mcp.Implementation{Name: "test"}, nil).Connect(t.Context(), &mcp.IOTransport{Reader: near, Writer: near}, nil))
	return c
}

// newRunningHost returns a host with a daemon, without which a wait that finds no mail is an error.
func newRunningHost(t *testing.T) *host.Host {
	h := newHost(t)
	ready, done := make(chan struct{}), make(chan error, 1)
	go func() { done <- h.Daemon(t.Context(), host.DaemonOptions{Ready: func(string) { close(ready) }}) }()
	t.Cleanup(func() { testkit.NoError(t, testkit.Receive(t, "the daemon's end", done)) })
	testkit.Receive(t, "the daemon's start", ready)
	return h
}

type result struct {
	waitResult
	ID       string
	Repeated bool

	text   string
	failed bool
}

func (r result) messageID() string {
	if r.Message == nil {
		return ""
	}
	return r.Message.ID
}

// try calls a tool, and checks the size of its result.
func (c client) try(tool, format string, values ...any) (r result) {
	c.t.Helper()
	args := fmt.Sprintf(format, values...)
	got := testkit.Must(c.session.CallTool(c.t.Context(), &mcp.CallToolParams{Name: tool, Arguments: json.RawMessage(args)}))
	r.text, r.failed = got.Content[0].(*mcp.TextContent).Text, got.IsError
	if len(r.text) > 8<<10 && !strings.Contains(args, "max_bytes") {
		c.t.Errorf("%s returned %d bytes; want at most 8 KiB", tool, len(r.text))
	}
	if !r.failed {
		testkit.NoError(c.t, json.Unmarshal([]byte(r.text), &r))
	}
	return r
}

func (c client) call(tool, format string, values ...any) result {
	c.t.Helper()
	r := c.try(tool, format, values...)
	if r.failed {
		c.t.Fatalf("%s: %s", tool, r.text)
	}
	return r
}

const (
	question = `{"to":["tester@alpha"],"subject":"s","body":"b","needs_reply":true}`
	noWait   = `{"timeout_seconds":0}`
)

func TestAnswerGoesToTheClientThatAsked(t *testing.T) {
	t.Parallel()
	h := newRunningHost(t)
	asker, other := connect(t, h), connect(t, h)
	answer := func(id string) string {
		return testkit.Must(h.Agent("tester").Reply(t.Context(), id, host.Draft{}, true)).ID
	}
	reply := answer(asker.call("mbx_send", question).ID)
	testkit.Equal(t, "the other client's mail", other.call("mbx_wait", noWait).messageID(), "")
	testkit.Equal(t, "the asker's mail", asker.call("mbx_wait", noWait).messageID(), reply)

	plain := asker.call("mbx_send", `{"to":["tester"],"subject":"s","body":"b"}`).ID
	asker.call("mbx_wait", `{"thread":%q,"timeout_seconds":0}`, plain)
	reply = answer(plain)
	testkit.Equal(t, "the other client's mail after a wait in the thread", other.call("mbx_wait", noWait).messageID(), "")
	asker.close()
	testkit.Equal(t, "its mail after the asker has gone", other.call("mbx_wait", noWait).messageID(), reply)
}

func TestQuestionStaysReservedForAnHour(t *testing.T) {
	t.Parallel()
	clock := testkit.NewClock(time.Now())
	h, q := newHostAt(t, clock.Now), newQuestions()
	q.now = clock.Now
	id := testkit.Must(h.Agent("owner").Send(t.Context(), host.Draft{To: []string{"tester@alpha"}, Subject: "s", ReserveFor: q.client})).ID
	q.add(id)
	testkit.Must(h.Agent("tester").Reply(t.Context(), id, host.Draft{}, true))
	began := clock.Now()
	for err := host.ErrNoMail; err != nil; _, err = h.Agent("owner").Next(t.Context(), host.NextQuery{}) {
		testkit.ErrorIs(t, "another worker", err, host.ErrNoMail)
		clock.Advance(renewalInterval)
		q.renew(t.Context(), opener(h))
	}
	testkit.Equal(t, "reserved for", clock.Now().Sub(began).Truncate(time.Minute), questionLife)
}

func TestProgressNoteLeavesTheMessageOpen(t *testing.T) {
	t.Parallel()
	c := connect(t, newHost(t))
	task := c.call("mbx_send", `{"to":["owner"],"subject":"s","body":"b"}`).ID
	c.call("mbx_wait", noWait)
	note := c.call("mbx_reply", `{"id":%q,"kind":"status","body":"On it."}`, task).ID
	testkit.Contains(t, "the task", c.call("mbx_read", `{"id":%q}`, task).text, `"state":"read"`)
	got := c.call("mbx_wait", noWait)
	testkit.Equal(t, "next message", got.messageID(), note)
	testkit.Contains(t, "note", got.Note, "not the answer")
	testkit.Equal(t, "repeated", c.call("mbx_reply", `{"id":%q,"body":"Done."}`, task).Repeated, false)
}

func TestReplyThroughSendEndsTheSendersWait(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	task := testkit.Must(h.Agent("lead").Send(t.Context(), host.Draft{To: []string{"owner"}, Subject: "s", AwaitReply: true})).ID
	sent := connect(t, h).call("mbx_send", `{"to":["lead"],"subject":"s","body":"b","kind":"reply","thread":%q}`, task)
	testkit.Equal(t, "reply", testkit.Must(h.Agent("lead").WaitForReply(t.Context(), task, host.Wait{Timeout: time.Nanosecond})).ID, sent.ID)
}

func TestNextWaitNamesWhatADroppedWaitTook(t *testing.T) {
	t.Parallel()
	h := newRunningHost(t)
	c := connect(t, h)
	send := func() string { return c.call("mbx_send", `{"to":["owner"],"subject":"s","body":"b"}`).ID }
	dropped := send()
	c.call("mbx_wait", "{}")
	testkit.EqualSlices(t, "unfinished in another thread", c.call("mbx_wait", `{"thread":"other","timeout_seconds":0}`).Unfinished, nil)
	second := send()
	got := c.call("mbx_wait", "{}")
	testkit.Equal(t, "next message", got.messageID(), second)
	testkit.EqualSlices(t, "unfinished", got.Unfinished, []string{dropped})
	testkit.Contains(t, "note", c.call("mbx_wait", noWait).Note, "mbx_read")

	c.call("mbx_read", `{"id":%q}`, dropped)
	testkit.Must(h.Agent("owner").Ack(t.Context(), second, "", ""))
	testkit.EqualSlices(t, "unfinished after a read and an ack", c.call("mbx_wait", noWait).Unfinished, nil)
}

// The reply arrives after the 3 seconds at which version 0.10.0 reported a timeout.
//
//test:slow
func TestWaitGoesOnAfterAnOpenProgressNote(t *testing.T) {
	t.Parallel()
	h := newRunningHost(t)
	c, tester := connect(t, h), h.Agent("tester")
	task := c.call("mbx_send", `{"to":["tester@alpha"],"subject":"s","body":"b","needs_reply":true}`).ID
	note := testkit.Must(tester.Reply(t.Context(), task, host.Draft{Kind: "status"}, false)).ID
	testkit.Equal(t, "first message", c.call("mbx_wait", `{"thread":%q}`, task).messageID(), note)
	answer := make(chan string, 1)
	time.AfterFunc(5*time.Second, func() { answer <- testkit.Must(tester.Reply(t.Context(), task, host.Draft{}, true)).ID })
	got := c.call("mbx_wait", `{"thread":%q}`, task)
	testkit.Equal(t, "second message", got.messageID(), testkit.Receive(t, "the answer", answer))
	testkit.EqualSlices(t, "unfinished", got.Unfinished, []string{note})
}

func TestSchemasUseOnlyCommonForms(t *testing.T) {
	t.Parallel()
	rare := regexp.MustCompile(`"type":\[|"(\$ref|anyOf|oneOf|allOf|const)":|":true[,}]`)
	for _, tool := range testkit.Must(connect(t, newHost(t)).session.ListTools(t.Context(), nil)).Tools {
		for _, schema := range []any{tool.InputSchema, tool.OutputSchema} {
			text := string(testkit.Must(json.Marshal(schema)))
			testkit.Equal(t, tool.Name+"'s rare form", rare.FindString(text), "")
			testkit.Equal(t, tool.Name+"'s objects with properties", strings.Count(text, `"properties":`), strings.Count(text, `"type":"object"`))
		}
	}
}

func TestArgumentsWithOneMeaningAreConverted(t *testing.T) {
	t.Parallel()
	for given, want := range map[string]string{
		`{"to":"a","tags":"x, y","refs":[1]}`:                     `{"refs":["1"],"tags":["x, y"],"to":["a"]}`,
		`{"to":"[\"a\",\"b\"]","refs":"[draft] one"}`:             `{"refs":["[draft] one"],"to":["a","b"]}`,
		`{"to":"a@b, role:c","needs_reply":" True"}`:              `{"needs_reply":true,"to":["a@b","role:c"]}`,
		`{"subject":1.50,"body":false,"kind":"Task"}`:             `{"body":"false","kind":"task","subject":"1.50"}`,
		`{"body":"","kind":"","tags":"","thread":null}`:           `{"body":""}`,
		`"{\"to\":\"a\",\"wait_for_previous\":true}"`:             `{"to":["a"]}`,
		`{"needs_reply":"maybe","body":{},"from":"","to":[null]}`: `{"body":{},"from":"","needs_reply":"maybe","to":[null]}`,
	} {
		testkit.Equal(t, given, string(testkit.Must(convertObject([]byte(given), testkit.Must(schemaFor[sendArgs]())))), want)
	}
	c := connect(t, newHost(t))
	testkit.Equal(t, "a number as text", c.try("mbx_inbox", `{"limit":"2.0","all":0}`).failed, false)
	for _, bad := range []string{`"2.5"`, `"NaN"`, `"0x2"`, `"1e999"`, `true`} {
		testkit.Contains(t, bad, c.try("mbx_inbox", `{"limit":%s}`, bad).text, "correct the arguments")
	}
}

func FuzzConvertObject(f *testing.F) {
	f.Add(`{"to":"[\"a\", 1]","needs_reply":"true","kind":" x","tags":[[]],"body":-0}`)
	schema := testkit.Must(schemaFor[sendArgs]())
	f.Fuzz(func(t *testing.T, given string) {
		got, err := convertObject([]byte(given), schema)
		testkit.NoError(t, err)
		if json.Valid([]byte(given)) && got != nil && !json.Valid(got) {
			t.Errorf("got %q, which is not JSON", got)
		}
	})
}

func TestEveryResultFitsTheSmallestClient(t *testing.T) {
	t.Parallel()
	h, ctx := newHost(t), t.Context()
	c := connect(t, h)
	long := func(n int) string { return strings.Repeat("<", n) } // six bytes each in JSON
	d := host.Draft{Subject: long(200), Thread: long(300), ReplyTo: long(200), Body: long(40_000), Tags: []string{long(190)}, To: []string{"*", "owner"}, Kind: "task"}
	var roles []string
	for i := range 250 {
		roles = append(roles, fmt.Sprintf("%040d", i))
		testkit.NoError(t, h.AddMailbox(ctx, roles[i], nil))
	}
	testkit.NoError(t, h.AddMailbox(ctx, "owner", roles))
	var id string
	for range 3 {
		id = testkit.Must(h.Agent("owner").Send(ctx, d)).ID
		testkit.Must(h.Agent(roles[0]).Ack(ctx, id, long(500), long(200)))
		c.call("mbx_wait", noWait)
	}
	for _, tool := range []string{"mbx_read", "mbx_sent", "mbx_thread", "mbx_ack", "mbx_stop"} {
		c.call(tool, `{"id":%q}`, id)
		testkit.Equal(t, tool+" refuses a long ID", c.try(tool, `{"id":%q}`, long(99_000)).failed, true)
	}
	for _, tool := range []string{"mbx_whoami", "mbx_inbox", "mbx_sent"} {
		c.call(tool, "{}")
	}
	testkit.Contains(t, "many mailboxes", c.call("mbx_send", `{"to":["*"],"subject":"s","body":"b"}`).text, "destinations_omitted")
	testkit.Contains(t, "a long bad value", c.try("mbx_send", `{"to":[%q],"subject":"s","body":"b"}`, long(99_000)).text, "is not a recipient")
	c.try("mbx_send", `{"to":["*"],"subject":"s","body":"b","kind":%q}`, long(99_000))
	whole := c.call("mbx_read", `{"id":%q,"max_bytes":300000}`, id).text
	testkit.Equal(t, "parts with max_bytes", strings.Contains(whole, "next_offset"), false)
}

func TestSendReportsLikelyMistakes(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	c := connect(t, h)
	testkit.Contains(t, "the result", c.call("mbx_send", `{"to":["owner"],"subject":"s","body":""}`).text, "the body is empty")
	got := c.try("mbx_send", `{"to":["owner",%q],"subject":"s","body":"b"}`, h.Name())
	testkit.Equal(t, "a host's name is refused", got.failed, true)
	testkit.Contains(t, "the error", got.text, "did you mean owner@"+h.Name()+"?")
}
