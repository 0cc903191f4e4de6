package evidencecmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

func newEvidenceStatus(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the state of the outbox and its relay",
		Long: `Show the outbox's events by state, the time of the oldest waiting event, and the health
of the relay at IBEX_RELAY_LISTEN. If the relay runs elsewhere, set IBEX_RELAY_LISTEN to
its address, or to off.

The exit code is 5 if the outbox is unreachable, an event is poison, a claim is stale, or
events are waiting and no relay is ready.`,
		Example: `  agentmbx evidence status --file evidence.db
  agentmbx evidence status --json`,
	}
	flags := bindOutbox(cmd)
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx, cancel := context.WithTimeoutCause(cmd.Context(), statusTimeout, errors.New("the outbox did not respond within 15 seconds: check its address and its server"))
		defer cancel()
		err := flags.withOutbox(ctx, func(s config.EvidenceSettings, o outbox) error {
			return runEvidenceStatus(ctx, e, s, o, *asJSON)
		})
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		if errkind.IsSet(err) {
			return err
		}
		return errkind.Unhealthy(err) // the outbox is unreachable
	}
	return cmd
}

// statusTimeout is how long `evidence status` waits for an outbox, and for the relay.
const statusTimeout = 15 * time.Second

// evidenceStatus is what `evidence status --json` prints.
type evidenceStatus struct {
	OK bool `json:"ok"`
	evidence.Counts
	Relay    string   `json:"relay"` // "ready", "not ready", "no answer" or "not asked"
	Problems []string `json:"problems"`
}

func runEvidenceStatus(ctx context.Context, e cmdutil.Streams, s config.EvidenceSettings, o outbox, asJSON bool) error {
	st := evidenceStatus{Problems: []string{}}
	problem := func(format string, args ...any) { st.Problems = append(st.Problems, fmt.Sprintf(format, args...)) }
	err := o.Ready(ctx)
	if err == nil {
		st.Counts, err = o.Counts(ctx)
	}
	if err != nil {
		return err
	}
	st.Relay = "not asked"
	if s.Listen != "" {
		var reported []string
		st.Relay, reported = queryReadiness(ctx, s.Listen)
		for _, p := range reported {
			problem("the relay reports: %s", p)
		}
	}
	waiting := st.ByState[evidence.Pending] + st.ByState[evidence.Failed] + st.ByState[evidence.InFlight]
	if st.Relay == noResponse && waiting > 0 {
		problem("%s, and no relay responds at %s: start agentmbx evidence relay", display.PluralOf(waiting, "event is waiting", "events are waiting"), s.Listen)
	}
	if n := st.ByState[evidence.Poison]; n > 0 {
		problem("%s poison: see agentmbx evidence poison list", display.PluralOf(n, "event is", "events are"))
	}
	if c := st.Claimed; !c.IsZero() && time.Since(c) > 3*s.Relay.RecoverAfter {
		problem("a claim from %s was never recovered: start agentmbx evidence relay on this outbox", cmdutil.TimeOrDash(c))
	}
	st.OK = len(st.Problems) == 0
	r := cmdutil.Render(st, printEvidenceStatus)
	if !st.OK {
		r.FailWith(errkind.Unhealthy(errors.New(strings.Join(st.Problems, "; "))))
	}
	return r.Write(e, asJSON)
}

func printEvidenceStatus(e cmdutil.Streams, st evidenceStatus) error {
	lines := [][2]string{}
	for _, state := range []evidence.State{evidence.Pending, evidence.Failed, evidence.InFlight, evidence.Delivered, evidence.Poison} {
		lines = append(lines, [2]string{string(state), fmt.Sprint(st.ByState[state])})
	}
	return cmdutil.PrintFields(e.Out, append(lines, [2]string{"waits since", cmdutil.AgeOrTime(e.Out, st.Oldest)}, [2]string{"relay", st.Relay})...)
}

const noResponse = "no answer"

// queryReadiness asks the evidence relay at address whether it is ready.
func queryReadiness(ctx context.Context, address string) (state string, problems []string) {
	ctx, cancel := context.WithTimeout(ctx, 6*time.Second) // allows time to check the outbox and the sink
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/ready", nil)
	if err != nil {
		return noResponse, nil
	}
	resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true, MaxResponseHeaderBytes: netutil.MaxHeaderBytes}}).Do(req)
	if err != nil {
		return noResponse, nil
	}
	defer resp.Body.Close()
	var reported struct {
		OK       bool
		Problems []string
	}
	if json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&reported) != nil {
		return noResponse, nil // another program has the port
	}
	if !reported.OK {
		return "not ready", reported.Problems
	}
	return "ready", nil
}

func newEvidencePrune(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "prune",
		Short: "Delete old delivered events from the outbox",
		Long: `Delete old delivered events from the outbox. Nothing else deletes them. Afterwards,
"evidence replay" can no longer send them to a sink.`,
		Example: `  agentmbx evidence prune --older-than 7d`,
	}
	age := cmdutil.AgeFlag(cmd, "minimum `age` since delivery, such as 30d or 12h")
	return onOutbox(e, cmd).Report(func(ctx context.Context, o outbox, _ []string) (_ *cmdutil.Result, err error) {
		const batchSize = 1000 // small, because other writers wait for the transaction
		before, removed := time.Now().Add(-*age), 0
		for n := batchSize; n >= batchSize && err == nil; removed += n {
			n, err = o.Prune(ctx, before, batchSize)
		}
		return cmdutil.Lines(map[string]int{"removed": removed}, "removed "+display.Plural(removed, "event")), err
	})
}
