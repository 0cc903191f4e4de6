package host

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// FuzzQueryBody gives a host arbitrary bytes as a peer's request, and as the response that it awaits.
// A request must not close a local task, and a response must be refused or safe to show.
func FuzzQueryBody(f *testing.F) {
	const id = "01JAZ0Q8B3N4T5V6W7X8Y9Z0AB"
	_, beta := newWorld(f).pairedHosts(false)
	task := beta.sendLocal("owner", "reviewer", Draft{})
	awaited := peerQuery{request: queryRequest{ID: task, Type: queryStop, Tasks: []string{id, task}}}
	testkit.NoError(f, beta.db.Write(f.Context(), func(x *hostdb.Tx) error {
		awaited.peer = testkit.Must(hostdb.FindPeer(x, "alpha"))
		awaited.stored = hostdb.NewQuery(x, awaited.peer, task, time.Hour)
		awaited.stored.Body = testkit.Must(wire.Marshal(awaited.request))
		return awaited.stored.Save(x)
	}))
	for _, rest := range []string{
		`"type":"mailboxes"`, `"type":"stop","tasks":["` + id + `","` + id + `"]`, `"type":"stop","tasks":["x"]`, `"type":7`,
		`"outcomes":[]`, `"outcomes":["stopped","finished"],"uninterrupted":["` + id + `"]`, `"outcomes":["stopped","\u001b"]`,
		`"mailboxes":[{"name":"a","roles":["b"]}],"omitted":-1`, `"mailboxes":[{"name":"\u202e"}]`, `"refusal":"declined"`, `"refusal":"\n"`,
	} {
		f.Add(`{"id":"` + id + `",` + rest + "}")
	}
	f.Fuzz(func(t *testing.T, text string) {
		q, body := awaited, []byte(strings.ReplaceAll(text, id, task))
		testkit.ErrorIs(t, "the transaction", beta.db.Write(t.Context(), func(x *hostdb.Tx) error {
			testkit.NoError(t, beta.applyControl(x, q.peer, controlRequest, body), beta.applyControl(x, q.peer, controlResponse, body))
			state := testkit.Must(x.Value[string]("SELECT state FROM deliveries WHERE msg = ?", task))
			testkit.Equal(t, "the local task", state, "delivered")
			responded := testkit.Must(reloadQueries(x, []*peerQuery{&q}))
			testkit.Equal(t, "the response was stored", responded, queryID(body) == task)
			return errUndo
		}), errUndo)

		q.failure = q.readResponse(true)
		if err := stopFailure(&q); err != nil {
			testkit.Equal(t, "the error is printable", display.Line(err.Error()), err.Error())
		} else {
			testkit.Equal(t, "outcomes", len(q.response.Outcomes), len(q.request.Tasks))
		}
		listing, err := q.mailboxListing()
		if err != nil {
			testkit.Equal(t, "the error is printable", display.Line(err.Error()), err.Error())
		}
		testkit.Equal(t, "the omitted count is negative", listing.Omitted < 0, false)
		for _, box := range listing.Mailboxes {
			for _, name := range slices.Concat(box.Roles, []string{box.Name}) {
				testkit.Equal(t, "the name is printable", display.Printable(name), true)
			}
		}
	})
}
