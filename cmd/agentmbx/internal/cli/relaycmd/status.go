package relaycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

func NewStatus(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show whether the relay is running and healthy",
		Long: `Show whether the selected relay is running, and its health. The exit code is 5 if
no relay is running or it reports a problem. With MBX_RELAY_DATABASE_URL set, the
command reports on all replicas, wherever they run. For the start and the next step of
each problem, see "relay admin conditions".`,
		Example: `  agentmbx relay status --store-dir ./data
  agentmbx relay status --json`,
	}
	target := connect.Bind(cmd)
	return target.SettingsBuilder(e).Report(func(ctx context.Context, s config.Settings, _ []string) (*cmdutil.Result, error) {
		if target.Remote() {
			c, err := target.Client()
			if err != nil {
				return nil, err
			}
			o := StatusOutput{Context: target.Context(), URL: c.Location()}
			if err = o.readFromClient(ctx, c); errors.Is(err, admin.ErrRefused) { // a wrong token says nothing about health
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
	case errors.Is(err, sqlite.ErrNoStore):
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
	if err != nil && ctx.Err() == nil { // an earlier release has no such call
		var status admin.Status
		status, err = c.Status(ctx)
		own = status.Conditions
	}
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

// addOwnProblems adds the conditions of the relay on the admin socket if they include a problem,
// and reports whether they do.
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

func printStatus(e cmdutil.Streams, o StatusOutput) error {
	if !o.Running {
		return nil
	}
	w := cmdutil.NewTable(e.Out)
	if o.Context != "" {
		fmt.Fprintf(w, "context\t%s\n", o.Context)
	}
	if o.URL != "" {
		fmt.Fprintf(w, "admin API\t%s\n", cmdutil.Printable(o.URL))
	}
	if o.Relay != nil {
		printRelay(w, o)
	}
	for _, p := range o.problems() {
		fmt.Fprintf(w, "PROBLEM\t%s\n", cmdutil.Printable(p))
	}
	return w.Flush()
}

func printRelay(w io.Writer, o StatusOutput) {
	st := o.Relay
	up, where, polls := "up "+time.Since(st.StartedAt).Round(time.Second).String(), cmp.Or(o.Dir, "SQLite"), st.LongPolls
	if st.Backend == admin.BackendPostgreSQL {
		up, where, polls = st.ReplicaSummary(), "PostgreSQL", 0
	}
	fmt.Fprintf(w, "relay\t%s, %s\n", cmdutil.Printable(st.Version), up)
	for _, r := range o.Replicas {
		fmt.Fprintf(w, "replica\t%s: %s, %s, up %s\n", cmdutil.Printable(r.Name), r.Role(), cmdutil.Printable(r.Version), r.LastSeen.Sub(r.StartedAt).Round(time.Second))
		if r.Live {
			polls += r.LongPolls
		}
	}
	fmt.Fprintf(w, "store\t%s (schema %d)\n", where, st.Schema)
	fmt.Fprintf(w, "epoch\t%s\n", cmdutil.Printable(st.Epoch))
	fmt.Fprintf(w, "relay key\t%s\n", cmdutil.Printable(st.Fingerprint))
	fmt.Fprintf(w, "heartbeat\t%s\n", display.Time(st.Heartbeat))
	fmt.Fprintf(w, "hosts\t%d enrolled, %d long polls\n", st.Totals.Enrolments, polls)
	printAuthority(w, st)
	PrintEnrolment(w, st)
	fmt.Fprintf(w, "queued\t%d items, %s\n", st.Totals.Items, display.Size(st.Totals.Bytes))
	PrintDisk(w, st)
	if st.Memory != nil {
		fmt.Fprintf(w, "memory\t%s\n", cmdutil.Printable(st.Memory.String()))
	}
	if st.Edge != nil {
		fmt.Fprintf(w, "cloudflare\t%d of %d host requests had the CF-Connecting-IP header\n", st.Edge.Cloudflare, st.Edge.Calls)
	}
	if st.Maintenance != nil {
		fmt.Fprintf(w, "maintenance\t%s\n", cmdutil.Printable(st.Maintenance.String()))
	}
	PrintIssuer(w, st.Issuer)
	PrintBackupJobs(w, st)
	printAlerts(w, st.Deliveries)
}

// printAuthority prints who may enrol, unless the approval or issuer row implies it.
func printAuthority(w io.Writer, st *admin.Status) {
	switch {
	case st.Enrolment == relay.EnrolOpen:
		fmt.Fprintln(w, "enrolment\topen: any host that can reach the relay may enrol")
	case st.Enrolment == "" && st.Backend == admin.BackendPostgreSQL:
		fmt.Fprintln(w, "enrolment\tunknown: only a replica can report who may enrol; run this command on a replica's machine")
	}
}

// PrintDisk prints the store's size and, unless it is a database server's, the free space
// and any warning about a network share.
func PrintDisk(w io.Writer, st *admin.Status) {
	if st.Backend == admin.BackendPostgreSQL {
		fmt.Fprintf(w, "disk\t%s of data; free space is unknown\n", display.Size(st.Store.Data))
		return
	}
	fmt.Fprintf(w, "disk\t%s of data, %s of log, %s free\n", display.Size(st.Store.Data), display.Size(st.Store.Log), display.Size(st.Store.Free))
	for _, c := range st.Conditions {
		if c.ID == "store-on-share" {
			fmt.Fprintf(w, "notice\t%s\n", display.Line(c.Text))
		}
	}
}

// PrintIssuer prints the state of the accounts issuer's keys, if there is an issuer.
func PrintIssuer(w io.Writer, st *relay.IssuerState) {
	if st == nil {
		return
	}
	keys := "no keys yet"
	if !st.FetchedAt.IsZero() {
		keys = fmt.Sprintf("%s, fetched %s ago", display.Plural(len(st.Keys), "key"), time.Since(st.FetchedAt).Round(time.Second))
	}
	if !st.Usable {
		keys += "; new hosts are refused"
	}
	if st.Trouble != "" {
		keys += "; the last fetch failed: " + st.Trouble
	}
	fmt.Fprintf(w, "issuer\t%s, %s\n", cmdutil.Printable(st.Issuer), cmdutil.Printable(keys))
}

// PrintBackupJobs prints the last and the next backup and drill.
func PrintBackupJobs(w io.Writer, st *admin.Status) {
	for _, name := range []string{admin.JobBackup, admin.JobDrill} {
		j := st.Job(name)
		if j == nil {
			continue
		}
		last, next := "none yet", "on request only"
		if j.LastOK != nil {
			last = fmt.Sprintf("%s ago, %s", time.Since(j.LastOK.StartedAt).Round(time.Second), j.LastOK.Detail)
		}
		if !j.Next.IsZero() {
			next = "next " + display.Time(j.Next)
		}
		fmt.Fprintf(w, "%s\t%s; %s\n", name, cmdutil.Printable(last), next)
	}
	printOffsite(w, st.Offsite)
	if st.ReadOnlyBucket != "" {
		fmt.Fprintf(w, "off-site\t%s: read-only (MBX_BACKUP_READ_ONLY); backups and revocations are not uploaded\n", cmdutil.Printable(st.ReadOnlyBucket))
	}
}

func printOffsite(w io.Writer, o *admin.OffsiteStatus) {
	if o == nil {
		return
	}
	backups, revocations := "no backup yet", "up to date"
	switch {
	case o.CheckedAt.IsZero():
		backups = "not listed yet"
	case o.Backup != nil:
		backups = fmt.Sprintf("%s, the newest %s old", display.Plural(o.Backups, "backup"), o.Backup.Age.Round(time.Second))
	}
	switch {
	case o.Lag > 0:
		revocations = fmt.Sprintf("%.0fs behind", math.Ceil(o.Lag))
	case o.RevocationsAt.IsZero():
		revocations = "not uploaded yet"
	}
	fmt.Fprintf(w, "off-site\t%s: %s; revocations %s\n", cmdutil.Printable(o.URL), backups, revocations)
}

// printAlerts prints the number of alert deliveries in each state, if there are any.
func printAlerts(w io.Writer, counts map[string]int64) {
	var list []string
	for _, state := range store.DeliveryStates {
		if n := counts[state]; n > 0 {
			list = append(list, fmt.Sprintf("%d %s", n, state))
		}
	}
	if len(list) > 0 {
		fmt.Fprintf(w, "alerts\t%s\n", strings.Join(list, ", "))
	}
}
