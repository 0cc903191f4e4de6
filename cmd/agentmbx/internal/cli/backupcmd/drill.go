package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func NewDrill(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "drill [FILE]",
		Short: "Test a restore without changing the live store",
		Long: `Test a restore. The drill verifies a backup, restores it into a scratch folder, serves
it on a loopback port and compares every queue with the backup. Test hosts then send,
fetch and acknowledge mail, as real hosts do after a restore. The live store and its
port are not affected, and the scratch folder is removed afterwards.

Without FILE, the newest verified backup is drilled: the off-site copy, if there is a
bucket. FILE is a path, a name or s3:// URL as agentmbx relay backups lists it, or
"latest" for the newest verified backup, from the backup folder if it is there.
Without the identity of an encrypted off-site copy, only its hash is checked. Otherwise
a drill of an off-site copy also reads back the waiting mail in the bucket.

The result is recorded in the relay log, with the age of the oldest mail that a recovery
could lose (RPO) and the time a restore takes (RTO). The RPO is the backup's age, unless
the drill covered the waiting mail in the bucket. A terminal shows the verdict and any
failures; --details or a pipe shows every check.

If the relay is running, it runs the drill. Otherwise this command locks and opens the
store. If there is no store, or the relay cannot read FILE, this command drills FILE with
relay.key or MBX_RELAY_KEY, and the result is not logged. The exit code is 5 if a check
fails.

For a remote relay, FILE is the name of one of its backups or a path on its machine. If it
is also a different file on this machine, the exit code is 3. With --upload, FILE is on
this machine, and is sent to the relay. That requires full access. If the upload is
interrupted, repeat the command to continue it. --identity is sent to the relay too, or is
a path on its machine if there is no such file here.`,
		Example: `  agentmbx relay drill --store-dir ./data
  agentmbx relay drill data/backups/relay-20261130T031700Z-000017.db --json
  agentmbx relay drill FILE.db.age --identity ~/relay-backup.key
  agentmbx relay drill ~/relay-backups/FILE.db.age --upload --context NAME`,
		Args: cmdutil.NArgs(0, 1, ""),
	}
	return BindDrill(e, cmd)
}

// BindDrill completes a command that runs a drill.
func BindDrill(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	var identity string
	var upload bool
	e = cmdutil.BindQuiet(e, cmd)
	cmdutil.Takes(cmd, cmdutil.Backup)
	target := connect.Bind(cmd, "backup-dir")
	cmdutil.File.FlagVar(cmd, &identity, "identity", "", "age identity `file` to decrypt the backup with")
	bindUpload(cmd, &upload)
	asJSON := cmdutil.JSONFlag(cmd)
	details := cmd.Flags().Bool("details", false, "on a terminal, also show the checks that passed")
	return target.SettingsBuilder(e).Run(func(ctx context.Context, s config.Settings, args []string) (err error) {
		format := drillFormat{e: e, asJSON: *asJSON, details: *details}
		a := admin.DrillArgs{File: cmp.Or(args...), Identity: identity}
		if upload {
			a.File, err = uploadPath(a.File)
		} else if a.File != "" && !target.Remote() { // absolute, because the relay runs in another directory
			a.File, err = storage.ResolveBackup(ctx, e.Err, s, a.File)
		}
		if err == nil && a.Identity != "" {
			a.Identity, err = filepath.Abs(a.Identity)
		}
		if err != nil {
			return err
		}
		if target.Remote() {
			return target.With(ctx, e, func(svc admin.API) error {
				if upload {
					return format.write(drillViaUpload(ctx, e, svc, a))
				}
				return withUploadAdvice(e, a.File, func() error { return format.write(drillOnRemote(ctx, e, svc, a)) })
			})
		}
		if _, err := os.Stat(a.File); err != nil && filepath.IsAbs(a.File) {
			if _, listed := owningRelay(ctx, s, a.File); !listed {
				return classify.Admin(err)
			}
		}
		if a.Identity != "" { // report a bad file here, before the relay reads it
			if _, err := backup.ReadIdentities(a.Identity); err != nil {
				return errkind.Usage(err)
			}
		}
		return runDrill(ctx, e, s, a, format)
	})
}

// drillOnRemote has a remote relay drill one of its own files.
func drillOnRemote(ctx context.Context, e cmdutil.Streams, svc admin.API, a admin.DrillArgs) (*drill.Receipt, error) {
	name := a.File
	identity, err := identityToSend(a.Identity)
	if err != nil {
		return nil, err
	}
	if a.File, err = remoteDrillFile(ctx, e, svc, name); err != nil {
		return nil, err
	}
	receipt, err := drillViaService(ctx, e, svc, a, identity)
	if err != nil || receipt == nil {
		return receipt, err
	}
	if err := checkSameAsLocal(ctx, name, receipt.SHA256); err != nil {
		return nil, err
	}
	return receipt, nil
}

// remoteDrillFile returns FILE as a URL or an absolute path. It warns if a name skips a bad backup.
func remoteDrillFile(ctx context.Context, e cmdutil.Streams, svc admin.API, name string) (string, error) {
	if name == "" || offsite.IsURL(name) {
		return name, nil
	}
	if name == filepath.Base(name) {
		path, err := findListed(ctx, e, svc, name)
		if restore.IsLatest(name) || !errors.Is(err, errkind.ErrNotFound) {
			return path, err
		}
	}
	return filepath.Abs(name)
}

func runDrill(ctx context.Context, e cmdutil.Streams, s config.Settings, a admin.DrillArgs, format drillFormat) error {
	exists, err := storage.Locate(s).Available(ctx)
	if err != nil {
		return err
	}
	if !exists {
		a.File = cmp.Or(a.File, s.BackupURL)
	}
	_, owned := owningRelay(ctx, s, a.File)
	outlivedStore := !exists && a.File != ""
	isForeignURL := offsite.IsURL(a.File) && !owned
	if outlivedStore || isForeignURL {
		return format.write(drillWithoutStore(ctx, e, s, a))
	}
	return daemon.WithService(ctx, e, s, func(svc admin.API) error { return format.write(drillLocally(ctx, e, s, svc, a)) })
}

// drillLocally has the local relay svc drill a backup, or does so itself if that cannot read the file.
func drillLocally(ctx context.Context, e cmdutil.Streams, s config.Settings, svc admin.API, a admin.DrillArgs) (*drill.Receipt, error) {
	if ok, err := connect.CanRead(ctx, svc, a.File); err != nil {
		return nil, err
	} else if ok {
		return drillViaService(ctx, e, svc, a, nil)
	}
	return drillWithoutStore(ctx, e, s, a)
}

// drillViaService asks the admin service to drill a backup. identity may be nil.
func drillViaService(ctx context.Context, e cmdutil.Streams, svc admin.API, a admin.DrillArgs, identity []byte) (*drill.Receipt, error) {
	job := admin.JobDrill
	if a.File != "" || a.Upload != "" {
		job = admin.JobDrillFile
	}
	return runReportingJob[drill.Receipt](ctx, e, svc, job, a, identity)
}

// drillWithoutStore drills a backup without the store. It requires only the relay's key.
func drillWithoutStore(ctx context.Context, e cmdutil.Streams, s config.Settings, a admin.DrillArgs) (*drill.Receipt, error) {
	key, _, err := storage.ReadKey(s, storage.KeyExisting)
	if errors.Is(err, relay.ErrKeyLost) {
		return nil, errkind.Refused(errors.New("a drill requires the relay's key: set MBX_RELAY_KEY, or set --store-dir to the folder that contains relay.key"))
	}
	if err != nil {
		return nil, classify.Store(err)
	}
	ids, err := s.Identities(a.Identity)
	if err != nil {
		return nil, err
	}
	former := findFormerKeys(ctx, e, s, key.Public(), a.File)
	show, finish := cmdutil.ProgressBar(e, admin.JobDrill)
	o := drill.Options{File: a.File, Key: key, FormerKeys: former, Limits: s.Limits, Identities: ids, Version: cmdutil.Version, Now: time.Now, Progress: show}
	space := storage.NewReclaimer(s, key.Public(), nil)
	if storage.IsListening(ctx, s.StoreDir) { // only the relay knows which copies are in use
		space.InBucket = nil
	}
	ctx, release := claimScratch(ctx, s)
	var receipt drill.Receipt
	if offsite.IsURL(a.File) {
		receipt, err = drillRemote(ctx, e, s, o, space)
	} else {
		o.Scratch = backupFolder(s).ScratchFor(a.File, ids)
		o.Record = func(r backup.Report, err error) error { recordVerification(e, backupFolder(s), r, err); return nil }
		space.FreeForFile(ctx, o.Scratch, o.File, ids)
		receipt, err = drill.Run(ctx, o)
	}
	receipt.Removed, err = space.Dropped(), space.Explain(release(err))
	finish()
	if errors.Is(err, backup.ErrEncrypted) {
		return nil, errkind.Usage(fmt.Errorf("%w with --identity", err))
	}
	if err != nil {
		return nil, classify.Admin(err)
	}
	fmt.Fprintf(e.Err, "agentmbx: this drill is not in the relay log, because it ran without the store in %s\n", s.StoreDir)
	if !receipt.Passed {
		return &receipt, errkind.Unhealthy(fmt.Errorf("the drill of %s failed: %s", filepath.Base(receipt.File), receipt.FirstFault()))
	}
	return &receipt, nil
}

// drillFormat holds the flags that choose a drill's output.
type drillFormat struct {
	e               cmdutil.Streams
	asJSON, details bool
}

// write prints the receipt of a drill, if it has one, and returns its error.
func (f drillFormat) write(r *drill.Receipt, err error) error {
	if r == nil {
		return err
	}
	return cmdutil.Render(*r, f.print).FailWith(err).Write(f.e, f.asJSON)
}

func (f drillFormat) print(e cmdutil.Streams, r drill.Receipt) error {
	if f.details || !cmdutil.IsTerminal(e.Out) {
		return printDrill(e, r)
	}
	summary := summariseDrill(r)
	for i, warning := range summary.Warnings {
		summary.Warnings[i].Value = e.Suggest(warning.Value)
	}
	return printSummary(e.Out, summary, 0)
}

// summariseDrill returns the verdict, which includes the times, and whatever needs the operator.
func summariseDrill(r drill.Receipt) describe.Summary {
	s := describe.Summary{
		Title: "drill " + r.Verdict(),
		Rows:  describe.Facts{{Label: "backup", Value: filepath.Base(r.File)}, {Label: "source", Value: r.Source}},
	}
	warn := func(severity health.Severity, text string) {
		s.Warnings = append(s.Warnings, describe.Fact{Value: text, Severity: severity})
	}
	for _, c := range r.Checks {
		if !c.OK {
			warn(health.Critical, "FAIL "+c.Name+": "+c.Text)
		}
	}
	if r.TakenAt.Sub(r.At) > time.Minute {
		warn(health.Warning, "the backup is dated in the future: a clock was or is wrong")
	}
	for _, path := range r.Removed {
		warn(health.Warning, "removed "+path+" to free disk space")
	}
	return s
}

// printDrill prints a drill's checks, followed by its verdict.
func printDrill(e cmdutil.Streams, r drill.Receipt) error {
	fmt.Fprintf(e.Out, "%s (%s)\n", cmdutil.Printable(r.File), cmdutil.Printable(r.Source))
	if err := printChecks(e, r.Checks); err != nil {
		return err
	}
	for _, path := range r.Removed {
		fmt.Fprintf(e.Out, "removed %s to free disk space\n", cmdutil.Printable(path))
	}
	switch {
	case r.MailCovered:
		fmt.Fprintf(e.Out, "RPO %s: the age of the oldest mail that a recovery could lose; the bucket has the waiting mail from before then\n", drill.FormatSeconds(r.RPO))
	case !r.TakenAt.IsZero():
		fmt.Fprintf(e.Out, "RPO %s: the age of the backup; senders would have to resend any newer mail that is not in a bucket\n", drill.FormatSeconds(r.RPO))
	}
	if r.RTO > 0 {
		fmt.Fprintf(e.Out, "RTO %s: the time until the restored relay responded\n", drill.FormatSeconds(r.RTO))
	}
	_, err := fmt.Fprintf(e.Out, "drill %s\n", r.Verdict())
	return err
}
