package backupcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay"
)

func NewDrill(e cmdutil.Streams) *cobra.Command {
	var identity string
	cmd := &cobra.Command{
		Annotations: map[string]string{cmdutil.AcceptsBucket: "yes"},

		Use:   "drill [FILE]",
		Short: "Test a restore without changing the live store",
		Long: `Test a restore. The drill verifies a backup, restores it into a scratch folder, serves
it on a loopback port and compares every queue with the backup. Test hosts then send,
fetch and acknowledge mail, as real hosts do after a restore. The live store and its
port are not affected, and the scratch folder is removed afterwards.

Without FILE, the newest verified backup is drilled: the off-site copy, if there is a
bucket. FILE may be an s3:// URL. Without the identity of an encrypted off-site copy, only
its hash is checked. The result is recorded in the relay log, with the age of the backup
(RPO) and the time a restore takes (RTO).

If the relay is running, it runs the drill. Otherwise this command locks and opens the
store. If there is no store, or the relay cannot read FILE, this command drills FILE with
relay.key or MBX_RELAY_KEY, and the result is not logged. The exit code is 5 if a check
fails.`,
		Example: `  agentmbx relay drill --store-dir ./data
  agentmbx relay drill data/backups/relay-20261130T031700Z-000017.db --json
  agentmbx relay drill FILE.db.age --identity ~/relay-backup.key`,
		Args: cmdutil.NArgs(0, 1, "the backup to drill; see agentmbx relay backups"),
	}
	r := config.Bind(cmd, "store-dir", "backup-dir")
	cmd.Flags().StringVar(&identity, "identity", "", "age identity `file` to decrypt the backup with")
	asJSON := cmdutil.JSONFlag(cmd)
	r.Run(func(s config.Settings, args []string) (err error) {
		a := admin.DrillArgs{Identity: identity}
		if len(args) > 0 && args[0] != "" { // absolute, because the relay runs in another directory
			a.File, err = locate(args[0])
		}
		if err == nil && a.Identity != "" {
			a.Identity, err = filepath.Abs(a.Identity)
		}
		if err != nil {
			return err
		}
		if a.File != "" && !offsite.IsURL(a.File) {
			if _, err := os.Stat(a.File); errors.Is(err, os.ErrNotExist) {
				return cmdutil.NotFound(err)
			} else if err != nil {
				return err
			}
		}
		if a.Identity != "" { // looked at here, where the operator is
			if _, err := backup.ReadIdentities(a.Identity); err != nil {
				return cmdutil.Usage(err)
			}
		}
		return runDrill(cmd.Context(), e, s, a, *asJSON)
	})
	return cmd
}

func runDrill(ctx context.Context, e cmdutil.Streams, s config.Settings, a admin.DrillArgs, asJSON bool) error {
	exists, err := storage.Available(ctx, s)
	if err != nil {
		return err
	}
	if !exists {
		a.File = cmp.Or(a.File, s.BackupURL)
	}
	if _, owned := owningRelay(ctx, s, a.File); !exists && a.File != "" || offsite.IsURL(a.File) && !owned {
		return drillAlone(ctx, e, s, a, asJSON)
	}
	return daemon.WithService(ctx, e, s, func(svc admin.Service, _ bool) error {
		return DrillFile(ctx, e, func() (config.Settings, error) { return s, nil }, svc, a, asJSON)
	})
}

// drillNow has a backup drilled and prints how it went.
func drillNow(ctx context.Context, e cmdutil.Streams, svc admin.Service, a admin.DrillArgs, asJSON bool) (err error) {
	q := jobs.Request{Job: admin.JobDrill}
	if a.File != "" {
		q.Job = admin.JobDrillFile
	}
	if q.Args, err = json.Marshal(a); err != nil {
		return err
	}
	run, failed := connect.FollowJob(ctx, e, svc, q)
	if len(run.Result) == 0 {
		return failed
	}
	var receipt drill.Receipt
	if err := json.Unmarshal(run.Result, &receipt); err != nil {
		return errors.Join(failed, fmt.Errorf("parse the relay's drill report: %w", err))
	}
	if err := printDrill(e.Out, receipt, asJSON); err != nil {
		return err
	}
	return failed
}

// drillAlone drills a backup without the store. It requires only the relay's key.
func drillAlone(ctx context.Context, e cmdutil.Streams, s config.Settings, a admin.DrillArgs, asJSON bool) error {
	key, _, err := relay.LoadKey(s.StoreDir, s.Key, true)
	if errors.Is(err, relay.ErrKeyLost) {
		return cmdutil.Refused(errors.New("a drill requires the relay's key: set MBX_RELAY_KEY, or set --store-dir to the folder that contains relay.key"))
	}
	if err != nil {
		return storage.WithExitCode(err)
	}
	ids, err := s.Identities(a.Identity)
	if err != nil {
		return err
	}
	show, finish := cmdutil.ProgressBar(e, admin.JobDrill)
	o := drill.Options{File: a.File, Key: key, Limits: s.Limits, Identities: ids, Version: cmdutil.Version, Now: time.Now, Progress: show}
	var receipt drill.Receipt
	if offsite.IsURL(a.File) {
		receipt, err = drillRemote(ctx, e, s, o)
	} else {
		o.Scratch, o.Record = scratch(s, a.File), recorder(e, s)
		receipt, err = drill.Run(ctx, o)
	}
	finish()
	if errors.Is(err, backup.ErrEncrypted) {
		return cmdutil.Usage(fmt.Errorf("%w with --identity", err))
	}
	if err != nil {
		return cmdutil.AdminError(err)
	}
	if err := printDrill(e.Out, receipt, asJSON); err != nil {
		return err
	}
	fmt.Fprintf(e.Err, "agentmbx: this drill is not in the relay log, because it ran without the store in %s\n", s.StoreDir)
	if !receipt.Passed {
		return cmdutil.Unhealthy(fmt.Errorf("the drill of %s failed: %s", filepath.Base(receipt.File), receipt.FirstFault()))
	}
	return nil
}

// printDrill prints a drill's checks, and its verdict last.
func printDrill(out io.Writer, r drill.Receipt, asJSON bool) error {
	if asJSON {
		return cmdutil.PrintJSON(out, r)
	}
	fmt.Fprintf(out, "%s (%s)\n", cmdutil.Printable(r.File), cmdutil.Printable(r.Source))
	w := cmdutil.NewTable(out)
	for _, c := range r.Checks {
		mark := "ok"
		if !c.OK {
			mark = "FAIL"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", mark, c.Name, cmdutil.Printable(c.Text))
	}
	if err := w.Flush(); err != nil {
		return err
	}
	if !r.TakenAt.IsZero() {
		fmt.Fprintf(out, "RPO %s: the age of the backup; senders would have to resend newer mail\n", drill.Span(r.RPO))
	}
	if r.RTO > 0 {
		fmt.Fprintf(out, "RTO %s: the time until the restored relay responded\n", drill.Span(r.RTO))
	}
	_, err := fmt.Fprintf(out, "drill %s\n", r.Verdict())
	return err
}
