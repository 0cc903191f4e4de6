package e2e

import (
	"encoding/json"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Script commands that act as hosts over the relay's HTTP API. A host is enrolled on
// first use, and $NAME_fp is set to its fingerprint.
//
//	mail URL FROM TO N       pushes N messages
//	malformed URL FROM TO    pushes a message that the relay rejects as malformed
//	accept URL HOST FROM...  publishes HOST's sender list
//	become URL HOST NEW      rotates HOST to a new key and renames it NEW
//	fetch URL HOST           pulls and acks HOST's queue; prints each item's seq, kind,
//	                         ID and sender fingerprint, then the number of items

// scriptHosts holds the hosts, keyed by script and name.
var scriptHosts sync.Map

func scriptHost(ts *testscript.TestScript, base, name string) *bareHost {
	if h, ok := scriptHosts.Load(runningKey{ts, name}); ok {
		return h.(*bareHost)
	}
	c := newClient(name)
	ts.Check(c.enrolAt(base))
	scriptHosts.Store(runningKey{ts, name}, c)
	ts.Setenv(name+"_fp", c.Pub().Fingerprint())
	ts.Setenv(name+"_key", c.Pub().String())
	return c
}

func becomeScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 3 {
		ts.Fatalf("usage: become URL HOST NEW")
	}
	old, next := scriptHost(ts, args[0], args[1]), scriptHost(ts, args[0], args[2])
	rotation := json.RawMessage(wire.MakeRotation(old.Key, next.Key, old.Name, next.Enc.Public(), time.Now()))
	if code, err := old.call(args[0], "POST", "/v2/relay/rotate", map[string]any{"rotation": rotation}, nil); err != nil || code != 200 {
		ts.Fatalf("rotate: got %d, %v; want 200", code, err)
	}
	ts.Check(next.enrolAt(args[0]))
}

func mailScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 4 {
		ts.Fatalf("usage: mail URL FROM TO N")
	}
	n, err := strconv.Atoi(args[3])
	ts.Check(err)
	from, to := scriptHost(ts, args[0], args[1]), scriptHost(ts, args[0], args[2])
	items := make([]pushItem, n)
	for i := range items {
		items[i] = from.item(to)
	}
	for _, status := range pushStatuses(ts, args[0], from, items) {
		if status != "accepted" {
			ts.Fatalf("got %s; want accepted", status)
		}
	}
}

func malformedScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 3 {
		ts.Fatalf("usage: malformed URL FROM TO")
	}
	from, to := scriptHost(ts, args[0], args[1]), scriptHost(ts, args[0], args[2])
	it := from.item(to)
	it.Targets[0].Wire = wire.EncodeBase64([]byte("no envelope"))
	if status := pushStatuses(ts, args[0], from, []pushItem{it}); len(status) != 1 || status[0] == "accepted" {
		ts.Fatalf("got %v; want it refused", status)
	}
}

// pushStatuses pushes items and returns the status of each.
func pushStatuses(ts *testscript.TestScript, base string, from *bareHost, items []pushItem) (status []string) {
	var out struct{ Results []pushResult }
	code, err := from.call(base, "POST", "/v2/relay/items", map[string]any{"items": items}, &out)
	ts.Check(err)
	if code != 200 {
		ts.Fatalf("push: got status %d; want 200", code)
	}
	for _, r := range out.Results {
		status = append(status, r.Status)
	}
	return status
}

func acceptScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: accept URL HOST FROM...")
	}
	host := scriptHost(ts, args[0], args[1])
	var senders []wire.PublicKey
	for _, name := range args[2:] {
		senders = append(senders, scriptHost(ts, args[0], name).Pub())
	}
	list, sig := wire.MakeSenderList(host.Key, senders, time.Now())
	code, err := host.call(args[0], "POST", "/v2/relay/senders", map[string]any{"list": json.RawMessage(list), "sig": sig}, nil)
	ts.Check(err)
	if code != 200 {
		ts.Fatalf("senders: got status %d; want 200", code)
	}
}

func fetchScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: fetch URL HOST")
	}
	host := scriptHost(ts, args[0], args[1])
	n := 0
	defer func() { fmt.Fprintf(ts.Stdout(), "%d items\n", n) }()
	for after, more := int64(0), true; more; {
		var p struct {
			page
			Items []struct {
				pulledItem
				Kind   string         `json:"kind"`
				Sender wire.PublicKey `json:"sender_pubkey"`
			} `json:"items"`
		}
		code, err := host.call(args[0], "GET", fmt.Sprintf("/v2/relay/items?after=%d", after), nil, &p)
		ts.Check(err)
		if code != 200 {
			ts.Fatalf("pull: got status %d; want 200", code)
		}
		for _, it := range p.Items {
			_, err := fmt.Fprintf(ts.Stdout(), "%d %s %s %s\n", it.Seq, it.Kind, it.ID, it.Sender.Fingerprint())
			ts.Check(err)
			after = it.Seq
			n++
		}
		more = p.More
		if len(p.Items) > 0 {
			ts.Check(host.ack(args[0], p.Epoch, after))
		}
	}
}
