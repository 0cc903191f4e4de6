package relaycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func NewStatus(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show whether the relay is running and healthy",
		Long: `Show the selected relay's health and how it is set up: who may enrol, what is exposed,
where backups go and who is alerted. The exit code is 5 if no relay is running or it
reports a problem. With MBX_RELAY_DATABASE_URL set, the command reports on all
replicas, wherever they run. For the start and the next step of each problem, see
"relay admin conditions".`,
		Example: `  agentmbx relay status --store-dir ./data
  agentmbx relay status --json`,
	}
	target, details := connect.Bind(cmd), DetailsFlag(cmd)
	printStatus := func(e cmdutil.Streams, o StatusOutput) error {
		return cmdutil.PrintFacts(e.Out, e.SuggestInFacts(o.facts(*details, cmdutil.IsTerminal(e.Out))))
	}
	return target.SettingsBuilder(e).Report(func(ctx context.Context, s config.Settings, _ []string) (*cmdutil.Result, error) {
		if target.Remote() {
			c, err := target.Client()
			if err != nil && !errors.Is(err, api.ErrNotRunning) {
				return nil, err
			}
			o := StatusOutput{Context: target.Context(), URL: c.Location()}
			if err == nil {
				err = o.readFromClient(ctx, c)
			}
			if errors.Is(err, errkind.ErrRefused) { // a wrong token says nothing about health
				return nil, errkind.Refused(err)
			}
			return cmdutil.Render(o, printStatus).FailWith(errkind.Unhealthy(err)), nil
		}
		o, err := readStatus(ctx, e, s)
		o.Context = target.Context()
		if err != nil {
			return nil, err
		}
		return cmdutil.Render(o, printStatus).FailWith(errkind.Unhealthy(statusProblem(cmd.Context(), s, o))), nil
	})
}

// StatusOutput is what `relay status --json` prints.
type StatusOutput struct {
	Running bool          `json:"running"`
	Healthy bool          `json:"healthy"`
	Dir     string        `json:"store_dir"`
	Relay   *admin.Status `json:"relay"`
	Context string        `json:"context,omitempty"`
	URL     string        `json:"url,omitempty"` // of a remote relay
	// Replicas is omitted on SQLite.
	Replicas []admin.Replica `json:"replicas,omitempty"`
	// Conditions is set instead of Relay if the relay runs but cannot read its store.
	Conditions []admin.Condition `json:"conditions,omitempty"`

	noStore bool
}

// readFrom fills o from a running relay or from a database.
func (o *StatusOutput) readFrom(ctx context.Context, svc admin.API) error {
	st, err := svc.Status(ctx)
	shared := st.Backend == admin.BackendPostgreSQL
	if err == nil && shared {
		o.Replicas, err = svc.Replicas(ctx)
	}
	if err != nil {
		return errkind.Unhealthy(fmt.Errorf("read the relay's status: %w", err))
	}
	if !shared || st.Replicas > 0 {
		o.Running, o.Relay, o.Healthy = true, &st, len(st.Problems) == 0
	}
	return nil
}

// readFromClient fills o through c alone. It returns why the relay is not healthy, or nil.
func (o *StatusOutput) readFromClient(ctx context.Context, c *api.Client) error {
	limited, cancel := context.WithTimeout(ctx, socketTimeout)
	defer cancel()
	err := o.readFrom(limited, c)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%s did not respond within %s", c.Location(), socketTimeout)
	}
	if err != nil || o.Healthy {
		return err
	}
	return errors.New(cmp.Or(cmp.Or(o.problems()...), "no replica is live"))
}

// socketTimeout is how long status waits for each response of a relay.
const socketTimeout = 10 * time.Second

// readStatus leaves Running false, without an error, if no relay runs.
func readStatus(ctx context.Context, e cmdutil.Streams, s config.Settings) (o StatusOutput, err error) {
	o.Dir = s.StoreDir
	c, dialErr := storage.Dial(ctx, s.StoreDir)
	fromSocket := false
	switch {
	case storage.Locate(s).Shared():
		err = daemon.WithService(ctx, e, s, func(svc admin.API) error {
			fromSocket = connect.Running(svc)
			return o.readFrom(ctx, svc)
		})
	case c != nil:
		limited, cancel := context.WithTimeout(ctx, socketTimeout)
		defer cancel()
		fromSocket, err = true, o.readFrom(limited, c)
	default:
		err = dialErr
	}
	// Neither an error nor the database may hide what the relay in this folder knows.
	hasOwnConditions := fromSocket && err == nil
	if c != nil && !hasOwnConditions && ctx.Err() == nil {
		own, ownErr := readOwnConditions(ctx, c, s)
		if o.addOwnProblems(own) {
			return o, nil
		}
		err = cmp.Or(err, ownErr)
	}
	switch {
	case errors.Is(err, store.ErrNoStore):
		o.noStore = true
		return o, nil
	case errors.Is(err, store.ErrUnavailable) && !errors.Is(err, postgres.ErrRejected):
		return o, errkind.Unhealthy(err)
	}
	return o, err
}

// readOwnConditions returns the conditions of the relay on the admin socket, or none if it has
// just stopped.
func readOwnConditions(ctx context.Context, c *api.Client, s config.Settings) ([]admin.Condition, error) {
	ctx, cancel := context.WithTimeout(ctx, socketTimeout)
	defer cancel()
	own, err := c.Conditions(ctx)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return []admin.Condition{admin.NotResponding()}, nil
	case err != nil && !api.Unsent(err):
		return nil, errkind.Unhealthy(fmt.Errorf("read the status of the relay on this machine: %w", err))
	case storage.Locate(s).Shared(): // the others are the database's, or those of a relay on SQLite
		own = slices.DeleteFunc(own, func(c admin.Condition) bool { return c.Replica == "" })
	}
	return own, nil
}

// addOwnProblems covers a status that came from the database or could not be read. Such a status
// may lack a problem that only the relay on this machine knows. own is what that relay reported on
// its admin socket. If own has a problem, addOwnProblems adds own to o, marks o as unhealthy and
// returns true.
func (o *StatusOutput) addOwnProblems(own []admin.Condition) bool {
	if len(admin.ProblemsOf(own)) == 0 {
		return false
	}
	o.Running, o.Healthy = true, false
	if o.Relay == nil {
		o.Conditions = own
		return true
	}
	others := slices.DeleteFunc(o.Relay.Conditions, func(c admin.Condition) bool { return slices.ContainsFunc(own, c.SameAs) })
	o.Relay.Conditions = append(own, others...)
	o.Relay.Problems = admin.ProblemsOf(o.Relay.Conditions)
	return true
}

// problems returns the problems of a running relay.
func (o StatusOutput) problems() []string {
	if o.Relay == nil {
		return admin.ProblemsOf(o.Conditions)
	}
	return o.Relay.Problems
}

// statusProblem returns why the relay is not healthy, or nil.
func statusProblem(ctx context.Context, s config.Settings, o StatusOutput) error {
	switch {
	case !o.Running:
		return storage.Locate(s).ExplainStopped(ctx, o.noStore)
	case !o.Healthy:
		return errors.New(o.problems()[0])
	}
	return nil
}

// DetailsFlag adds --details to a command that shows the status.
func DetailsFlag(cmd *cobra.Command) *bool {
	return cmd.Flags().Bool("details", false, "also show the store, its epoch and the memory plan")
}

// facts describes a running relay. A stopped one has no facts.
func (o StatusOutput) facts(details, terminal bool) (list describe.Facts) {
	if !o.Running {
		return nil
	}
	if o.Context != "" {
		list = append(list, describe.Fact{Label: "context", Value: o.Context})
	}
	if o.URL != "" {
		list = append(list, describe.Fact{Label: "admin API", Value: o.URL})
	}
	if o.Relay != nil {
		d := cmdutil.Describer()
		status := d.Status(*o.Relay, true)
		if !terminal && !details {
			status = slices.Insert(status, 1, o.scriptFacts()...)
		}
		list = append(list, status...)
		for _, r := range o.Replicas {
			list = append(list, describe.Fact{Label: "replica", Value: fmt.Sprintf("%s: %s, %s, up %s", r.Name, describe.ReplicaRole(r), r.Version, r.LastSeen.Sub(r.StartedAt).Round(time.Second))})
		}
		if details {
			list = append(list, d.StatusDetails(*o.Relay, o.Dir)...)
		}
	}
	return append(list, ProblemFacts(o.problems())...)
}

// scriptFacts returns the rows that scripts read. Their form must not change.
func (o StatusOutput) scriptFacts() describe.Facts {
	where := cmp.Or(o.Dir, "SQLite")
	if o.Relay.Backend == admin.BackendPostgreSQL {
		where = "PostgreSQL"
	}
	return describe.Facts{
		{Label: "store", Value: fmt.Sprintf("%s (schema %d)", where, o.Relay.Schema)},
		{Label: "epoch", Value: o.Relay.Epoch},
	}
}

// ProblemFacts returns a line for each problem of a relay.
func ProblemFacts(problems []string) (list describe.Facts) {
	for _, p := range problems {
		list = append(list, describe.Fact{Label: "PROBLEM", Value: p, Severity: health.Critical})
	}
	return list
}
