package e2e

import (
	"encoding/json"
	"strings"
	"sync"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestStopReportsAnAgentThatItCannotInterrupt(t *testing.T) {
	t.Parallel()
	const problem = "its agent was not interrupted"
	home, work := homesOnRelay(t, serve(t, t.TempDir()))
	c := connectMCP(home, "owner")
	defer c.close()
	for _, recipient := range []*homeDir{home, work} {
		recipient.run("mailbox", "add", "worker")
		send := func() string {
			return strings.Fields(home.run("send", "worker@"+recipient.name, "--subject", "s", "--body", "b", "--wait-sent"))[0]
		}
		stop := func(id string, code int, flags ...string) commandResult {
			got := runToEnd(t, home.command(append([]string{"cancel", id, "--stop", "--yes", "--timeout", testkit.Timeout.String()}, flags...)...))
			testkit.Equal(t, "exit code after "+got.errw, got.code, code)
			return got
		}
		problemOf := func(id string, code int) string {
			var out struct{ Tasks []host.TaskStop }
			testkit.NoError(t, json.Unmarshal([]byte(stop(id, code, "--json").out), &out))
			return out.Tasks[0].Problem
		}
		leased := send()
		recipient.run("next", "--mailbox", "worker", "--wait")
		testkit.Contains(t, "output", stop(leased, cmdutil.CodeUnhealthy).out, "stopped on "+recipient.name+", but "+problem)
		testkit.Contains(t, "the problem of a leased task", problemOf(leased, cmdutil.CodeUnhealthy), problem)
		text, _ := c.try("mbx_stop", `{"id":"`+leased+`"}`)
		testkit.Contains(t, "mbx_stop", text, `"outcome":"stopped","problem":"`+problem)

		worker := recipient.startWork("echo hanging >&2; exec sleep 1000")
		running := send()
		worker.WaitForText("hanging", 1)
		testkit.Equal(t, "the problem of a running worker's task", problemOf(running, 0), "")
		worker.WaitForText("task stopped", 1)
		worker.Stop()
	}
}

// The recipient's daemon is stopped until all the requests are on their way, so it gets them at once.
//
//test:slow
func TestHundredStopsAtOnceHaveHundredOutcomes(t *testing.T) {
	t.Parallel()
	const tasks = 100
	home, work := homesOnRelay(t, serve(t, t.TempDir()))
	var ids []string
	for range tasks {
		ids = append(ids, strings.Fields(home.run("send", "worker@work", "--subject", "s", "--body", "b"))[0])
	}
	testkit.WaitUntil(t, "the delivery", func() bool {
		return len(work.column[int]("SELECT 1 FROM deliveries WHERE mailbox = 'worker'")) == tasks
	})
	work.daemon.Stop()
	var askers sync.WaitGroup
	defer askers.Wait()
	for _, id := range ids {
		cmd := home.command("cancel", id, "--stop", "--yes", "--timeout", testkit.Timeout.String())
		askers.Go(func() {
			if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "stopped on work") {
				t.Errorf("stop %s: %v: %s", id, err, out)
			}
		})
	}
	testkit.WaitUntil(t, "the requests", func() bool {
		return len(home.column[int]("SELECT 1 FROM facts WHERE name GLOB 'query *' AND value ->> 'sent'")) == tasks
	})
	work.start("--no-lan")
}
