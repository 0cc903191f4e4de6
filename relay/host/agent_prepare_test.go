package host

//test:file core

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// compiledStatements returns the statements of the connection that h uses next.
func compiledStatements(h *testHost) (queries []string) {
	testkit.NoError(h.w.t, h.db.Read(h.w.t.Context(), func(t *hostdb.Tx) error {
		for query := range reflect.ValueOf(t).Elem().FieldByName("conn").Elem().FieldByName("stmts").Seq() {
			queries = append(queries, query.String())
		}
		return nil
	}))
	return queries
}

func TestWaitCompilesNothingAfterItsMailArrives(t *testing.T) {
	for name, await := range map[string]func(a Agent, question string, w Wait) error{
		"inbox": func(a Agent, _ string, w Wait) error {
			return errorOf(a.Inbox(t.Context(), InboxQuery{Limit: 1, Wait: &w}))
		},
		"claim": func(a Agent, _ string, w Wait) error {
			return errorOf(a.Inbox(t.Context(), InboxQuery{Limit: 1, Lease: DefaultLease, Wait: &w}))
		},
		"next":  func(a Agent, _ string, w Wait) error { return errorOf(a.Next(t.Context(), NextQuery{Wait: &w})) },
		"reply": func(a Agent, question string, w Wait) error { return errorOf(a.WaitForReply(t.Context(), question, w)) },
	} {
		t.Run(name, func(t *testing.T) {
			alpha, beta := newWorld(t).pairedHosts(true)
			alpha.w.clock.Advance(time.Second) // mail from the moment of pairing needs more checks
			question := testkit.Must(alpha.Send(t.Context(), Draft{To: []string{"owner@beta"}, Subject: "question", AwaitReply: name == "reply"})).ID
			alpha.tick()
			command := alpha.openCommand()
			stored := dumpDatabase(alpha)
			var prepared []string
			wait := afterEachCheck(alpha, func() {
				prepared = compiledStatements(command)
				testkit.Equal(t, "host.db during the wait", dumpDatabase(alpha), stored)
				testkit.Must(beta.Agent("owner").Reply(t.Context(), question, Draft{Body: "reply"}, false))
				beta.tick()
			})
			testkit.NoError(t, await(command.Agent("owner"), question, wait))
			for _, query := range compiledStatements(command) {
				if !slices.Contains(prepared, query) {
					t.Errorf("compiled after the wake-up: %s", query)
				}
			}
			testkit.Equal(t, "connections", command.db.File.Stats().OpenConnections, 1)
		})
	}
}
