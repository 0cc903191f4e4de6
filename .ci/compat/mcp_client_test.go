package compat

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"time"
)

// An mcpClient talks to agentmbx mcp over its standard input and output. It does not use the
// SDK that the server uses, so that a change in the SDK shows too.
type mcpClient struct {
	*sandbox
	in       io.Writer
	out      *os.File
	lines    *bufio.Reader
	requests int
	greeting any // the result of initialize
}

// startMCP serves a mailbox until the test ends.
func (s *sandbox) startMCP(mailbox string) *mcpClient {
	s.t.Helper()
	cmd := s.command("mcp --mailbox", mailbox)
	in, err := cmd.StdinPipe()
	check(s.t, err)
	out, serverOut, err := os.Pipe()
	check(s.t, err)
	defer serverOut.Close()
	cmd.Stdout, cmd.Stderr = serverOut, s.t.Output()
	check(s.t, cmd.Start())
	s.t.Cleanup(func() {
		_ = cmd.Wait() // the end of the test kills it
		out.Close()
	})
	c := &mcpClient{sandbox: s, in: in, out: out, lines: bufio.NewReader(out)}
	c.greeting = at(c.request("initialize", `{"protocolVersion":"2025-06-18","capabilities":{},"clientInfo":{"name":"compat","version":"1"}}`), "result")
	_, err = fmt.Fprintln(in, `{"jsonrpc":"2.0","method":"notifications/initialized"}`)
	check(s.t, err)
	return c
}

// request returns the response to a request. params is JSON.
func (c *mcpClient) request(method, params string) any {
	c.t.Helper()
	c.requests++
	check(c.t, json.NewEncoder(c.in).Encode(map[string]any{"jsonrpc": "2.0", "id": c.requests, "method": method, "params": json.RawMessage(params)}))
	check(c.t, c.out.SetReadDeadline(time.Now().Add(5*time.Minute)))
	for {
		line, err := c.lines.ReadString('\n')
		check(c.t, err)
		if response := decode(c.t, line); at(response, "method") == nil && textAt(response, "id") == fmt.Sprint(c.requests) {
			return response
		}
	}
}

func (c *mcpClient) callTool(name, arguments string) any {
	c.t.Helper()
	return c.request("tools/call", fmt.Sprintf(`{"name":%q,"arguments":%s}`, name, arguments))
}
