package mcp

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"path/filepath"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	"github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func newHost(t *testing.T) *host.Host { return newHostAt(t, time.Now) }

func newHostAt(t *testing.T, now func() time.Time) *host.Host {
	options := host.Options{Home: filepath.Join(t.TempDir(), "home"), Now: now}
	testkit.NoError(t, host.Init(t.Context(), options, "alpha"))
	h := testkit.Must(host.Open(t.Context(), options))
	t.Cleanup(func() { testkit.NoError(t, h.Close()) })
	return h
}

var waysToAbandon = []string{"cancelled", "disconnected", "interrupted"}

// abandonWait calls mbx_wait, and abandons the call once ready is closed. It then runs check, and stops the server.
func abandonWait(t *testing.T, open Opener, ready chan struct{}, how string, check func()) {
	client, server := net.Pipe()
	serveCtx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	served := make(chan error, 1)
	go func() {
		served <- Serve(serveCtx, open, "1", readUntilDone(serveCtx, server), server)
	}()
	session := testkit.Must(mcp.NewClient(&mcp.Implementation{Name: "test"}, nil).Connect(t.Context(), &mcp.IOTransport{Reader: client, Writer: client}, nil))
	callCtx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go session.CallTool(callCtx, &mcp.CallToolParams{Name: "mbx_wait"})
	testkit.Receive(t, "the call", ready)
	disconnect := func() { testkit.NoError(t, client.Close()) }
	map[string]func(){"cancelled": cancel, "disconnected": disconnect, "interrupted": interrupt}[how]()
	check()
	if how == "cancelled" {
		interrupt()
	}
	testkit.NoError(t, testkit.Receive(t, "the end of the server", served))
	disconnect()
}

// A wait that outlived its caller would lease a message that nobody gets.
func TestWaitEndsWithItsCaller(t *testing.T) {
	for _, how := range waysToAbandon {
		t.Run(how, func(t *testing.T) {
			h := newHost(t)
			began, ended := make(chan struct{}), make(chan error, 1)
			open := func(_ context.Context, fn func(host.Agent) error) error {
				close(began)
				err := fn(h.Agent("owner"))
				ended <- err
				return err
			}
			abandonWait(t, open, began, how, func() {
				testkit.ErrorIs(t, "the wait", testkit.Receive(t, "the end of the wait", ended), context.Canceled)
			})
		})
	}
}

func TestAbandonedWaitGivesItsMessageBack(t *testing.T) {
	for _, how := range waysToAbandon {
		t.Run(how, func(t *testing.T) {
			a := newHost(t).Agent("owner")
			testkit.Must(a.Send(t.Context(), host.Draft{To: []string{"owner"}, Subject: "task"}))
			claimed, released := make(chan struct{}), make(chan struct{})
			open := func(ctx context.Context, fn func(host.Agent) error) error {
				err := fn(a)
				if ctx.Done() == nil { // only the release cannot be cancelled
					close(released)
					return err
				}
				close(claimed)
				<-ctx.Done()
				return err
			}
			abandonWait(t, open, claimed, how, func() { testkit.Receive(t, "the release", released) })
			testkit.Equal(t, "claims", testkit.Must(a.Next(t.Context(), host.NextQuery{})).Claims, 1)
		})
	}
}

func TestCancelledCallGetsNoResponse(t *testing.T) {
	a := newHost(t).Agent("owner")
	began := make(chan struct{})
	open := func(ctx context.Context, fn func(host.Agent) error) error {
		close(began)
		<-ctx.Done()
		return fn(a)
	}
	client, server := net.Pipe()
	var written testkit.Buffer
	served := make(chan error, 1)
	go func() { served <- Serve(t.Context(), open, "1", server, io.MultiWriter(&written, server)) }()
	session := testkit.Must(mcp.NewClient(&mcp.Implementation{Name: "test"}, nil).Connect(t.Context(), &mcp.IOTransport{Reader: client, Writer: client}, nil))
	before := written.String()

	callCtx, cancel := context.WithCancel(t.Context())
	go session.CallTool(callCtx, &mcp.CallToolParams{Name: "mbx_wait"})
	testkit.Receive(t, "the call", began)
	isHandling := func() bool { // the SDK writes any response in the goroutine of the call
		var stacks strings.Builder
		testkit.NoError(t, pprof.Lookup("goroutine").WriteTo(&stacks, 1))
		return strings.Contains(stacks.String(), "handleAsync")
	}
	testkit.Equal(t, "the call is running", isHandling(), true)
	cancel()
	testkit.WaitUntil(t, "the call ends", func() bool { return !isHandling() })
	testkit.Equal(t, "written after the call", strings.TrimPrefix(written.String(), before), "")
	testkit.Must(session.ListTools(t.Context(), nil))
	testkit.NoError(t, client.Close(), testkit.Receive(t, "the end of the server", served))
}

func TestMailboxesOfTheOwnHost(t *testing.T) {
	h := newHost(t) // without a daemon
	testkit.NoError(t, h.AddMailbox(t.Context(), "reviewer", []string{"review"}), h.SetListsMailboxes(t.Context(), false))
	got := connect(t, h).call("mbx_mailboxes", `{"host":"Alpha"}`).text
	testkit.Contains(t, "result", got, `"verified_host":"alpha"`)
	testkit.Contains(t, "result", got, `[{"name":"owner","roles":[]},{"name":"reviewer","roles":["review"]}]`)
}

func FuzzCutPart(f *testing.F) {
	f.Add("plain é😀 <b>\r\n\x00\x7f\u2028\"\\", uint8(0))
	f.Fuzz(func(t *testing.T, text string, extra uint8) {
		limit, joined := 6+int(extra), ""
		for offset := 0; ; {
			part, next := cutPart(text, offset, limit)
			if n := len(testkit.Must(json.Marshal(part))) - len(`""`); n > limit {
				t.Fatalf("got %d bytes; want at most %d", n, limit)
			}
			joined += part
			if offset = next; next == 0 {
				break
			}
		}
		testkit.Equal(t, "the parts", joined, text)
	})
}

// readUntilDone returns a reader of conn that fails when ctx ends, as the program's standard input does.
func readUntilDone(ctx context.Context, conn net.Conn) io.Reader {
	context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) }) // it fails only on a closed pipe
	return conn
}
