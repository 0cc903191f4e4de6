package e2e

import (
	"context"
	"strconv"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/agentmbx/agentmbx/relay/host"
)

// floodScript puts messages in a host's outbox without starting a process for each.
func floodScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 3 {
		ts.Fatalf("usage: flood HOME ADDRESS N")
	}
	n, err := strconv.Atoi(args[2])
	ts.Check(err)
	h, err := host.Open(context.Background(), host.Options{Home: ts.MkAbs(args[0])})
	ts.Check(err)
	defer func() { ts.Check(h.Close()) }()
	for range n {
		_, err := h.Send(context.Background(), host.Draft{From: "owner", To: args[1:2], Subject: "Again", Body: "x"})
		ts.Check(err)
	}
}
