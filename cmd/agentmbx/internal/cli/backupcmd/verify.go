package backupcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func NewVerify(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "verify FILE",
		Short: "Check that a backup is complete and undamaged",
		Long: `Check that a backup is complete, belongs to this relay, is internally consistent and
matches its manifest, and that every row is readable. The store in --store-dir is not
changed: it is read only to find the relay's key.

FILE is a path, a name or s3:// URL as agentmbx relay backups lists it, or "latest" for
the newest verified backup. A URL without a backup's name means the newest verified one
there.

With a remote relay selected, a file on this machine is verified here, without the relay,
and so may belong to any relay. Any other FILE is verified by the relay, on its machine.
If a bare name is both a file here and a backup that the relay lists, both must pass; write
./NAME for the file alone. With --json, the file's report is then in "local_copy". If the
relay cannot list its backups, the command warns and verifies only the file.

--identity is sent to a remote relay only if FILE is not on this machine. If there is no
such identity file here, it is a path on the relay's machine.

A damaged backup is marked, locally with the file FILE.failed. It is no longer listed as
verified, kept as a good backup or drilled. A backup that passes loses its mark. One that
could not be checked, for example because of a disk error, is not marked.

The exit code is 5 for a bad file, 4 for a missing one, 2 for an encrypted one
without its identity, and 1 if an error kept it from being checked.`,
		Example: `  agentmbx relay verify /mnt/usb/relay.db --store-dir ./data
  agentmbx relay verify backups/relay-20261130T031700Z-000017.db.age --identity key.txt`,
		Args: backupArg("verify"),
	}
	cmdutil.Takes(cmd, cmdutil.Backup)
	return BindVerify(e, cmd, false)
}

// BindVerify completes a command that verifies a backup. With asJob, a local relay's admin service
// does the work if it can read FILE. A remote relay does it unless FILE is on this machine.
func BindVerify(e cmdutil.Streams, cmd *cobra.Command, asJob bool) *cobra.Command {
	var identity string
	e = cmdutil.BindQuiet(e, cmd)
	target := connect.Bind(cmd, "backup-dir")
	cmdutil.File.FlagVar(cmd, &identity, "identity", "", "age identity `file` to decrypt the backup with")
	asJSON := cmdutil.JSONFlag(cmd)
	return target.SettingsBuilder(e).Run(func(ctx context.Context, s config.Settings, args []string) (err error) {
		name := args[0]
		if name == "" {
			return errkind.Usage(errors.New("FILE is empty"))
		}
		if identity != "" {
			if identity, err = filepath.Abs(identity); err != nil {
				return err
			}
		}
		switch {
		case target.Remote() && isLocalFile(name):
			result, err := verifyLocalFile(ctx, e, target, name, identity)
			return errors.Join(err, result.Write(e, *asJSON))
		case target.Remote():
			secret, err := identityToSend(identity)
			if err != nil {
				return err
			}
			if filepath.IsAbs(name) {
				connect.PrintNote(cmd, "this machine has no such file, so FILE names one on the remote relay's machine")
			} else if name != filepath.Base(name) && !offsite.IsURL(name) {
				return errkind.NotFound(fmt.Errorf("this machine has no file %s: for one on the relay's machine, give its absolute path", name))
			}
			return target.With(ctx, e, func(svc admin.API) error {
				return verifyViaService(ctx, e, svc, admin.VerifyArgs{File: name, Identity: identity}, secret, *asJSON)
			})
		case asJob:
			return target.With(ctx, e, func(svc admin.API) error {
				if ok, err := connect.CanRead(ctx, svc, name); err != nil {
					return err
				} else if !ok {
					return runVerify(ctx, e, s, filepath.Clean(name), identity, *asJSON)
				}
				return verifyViaService(ctx, e, svc, admin.VerifyArgs{File: name, Identity: identity}, nil, *asJSON)
			})
		}
		path, err := storage.ResolveBackup(ctx, e.Err, s, name)
		if err != nil {
			return err
		}
		if c, ok := owningRelay(ctx, s, path); ok {
			if _, err := os.Stat(s.AgeIdentityFile); err == nil { // otherwise the relay uses its own setting
				identity = cmp.Or(identity, s.AgeIdentityFile)
			}
			return verifyViaService(ctx, e, c, admin.VerifyArgs{File: path, Identity: identity}, nil, *asJSON)
		}
		return runVerify(ctx, e, s, path, identity, *asJSON)
	})
}

// findListed returns the path or URL under which svc lists the named backup.
func findListed(ctx context.Context, e cmdutil.Streams, svc admin.API, name string) (string, error) {
	list, err := svc.Backups(ctx)
	if err != nil {
		return "", classify.Admin(err)
	}
	entry, err := storage.FindBackup(e.Err, list, name)
	return entry.Path, classify.Admin(err)
}

// verifyViaService asks the admin service to verify a backup and prints the result.
func verifyViaService(ctx context.Context, e cmdutil.Streams, svc admin.API, a admin.VerifyArgs, identity []byte, asJSON bool) error {
	report, err := verifyOnRelay(ctx, e, svc, a, identity)
	if report == nil {
		return err
	}
	return verification{*report, err}.result().Write(e, asJSON)
}

// verifyOnRelay runs the admin service's verify job. identity may be nil.
func verifyOnRelay(ctx context.Context, e cmdutil.Streams, svc admin.API, a admin.VerifyArgs, identity []byte) (_ *backup.Report, err error) {
	if restore.IsLatest(a.File) { // the relay would skip a bad backup without a warning
		if a.File, err = findListed(ctx, e, svc, a.File); err != nil {
			return nil, err
		}
	}
	return runReportingJob[backup.Report](ctx, e, svc, admin.JobVerify, a, identity)
}

// runReportingJob runs a job with args and any secret. It returns the job's report, if there is
// one, even with the error of a job that failed.
func runReportingJob[R any](ctx context.Context, e cmdutil.Streams, svc admin.API, job string, args any, secret []byte) (*R, error) {
	encoded, err := json.Marshal(args)
	if err != nil {
		return nil, err
	}
	run, failed := connect.QueueJob(ctx, e, svc, jobs.Request{Job: job, Args: encoded, Secret: secret})
	if len(run.Result) == 0 {
		return nil, failed
	}
	report := new(R)
	if err := json.Unmarshal(run.Result, report); err != nil {
		return nil, errors.Join(failed, fmt.Errorf("parse the report of the relay's %s job: %w", job, err))
	}
	return report, failed
}

// verification is a report to print, and the error with which the command then fails.
type verification struct {
	report backup.Report
	err    error
}

func (v verification) result() *cmdutil.Result {
	return cmdutil.Render(v.report, printReport).FailWith(v.err)
}

// judgeReport gives the results of [backup.Verify] an exit code. It returns an error if there is
// no report to print.
func judgeReport(path string, report backup.Report, err error) (verification, error) {
	switch {
	case err == nil:
		return verification{report, errkind.Unhealthy(report.Err())}, nil
	case errors.Is(err, fs.ErrNotExist) && len(report.Checks) == 0:
		return verification{}, errkind.NotFound(err)
	case !errors.Is(err, backup.ErrEncrypted):
		return verification{}, err
	case report.Fault() != "": // the backup is bad even without decrypting it
		return verification{report, errkind.Unhealthy(fmt.Errorf("%s: %w: %s", path, backup.ErrBad, report.Fault()))}, nil
	}
	return verification{report, errkind.Usage(fmt.Errorf("%w with --identity", err))}, nil
}

func runVerify(ctx context.Context, e cmdutil.Streams, s config.Settings, path, identity string, asJSON bool) (err error) {
	options := backup.VerifyOptions{Scratch: s.StoreDir}
	if options.Key, err = expectedKey(ctx, e, s); err != nil {
		return err
	}
	options.FormerKeys = findFormerKeys(ctx, e, s, options.Key, path)
	if options.Identities, err = s.Identities(identity); err != nil {
		return err
	}
	if len(options.Identities) > 0 { // it may have to be decrypted
		options.Scratch = os.TempDir()
		// The relay removes leftovers from its folders by key, so without a key prefer the
		// temporary folder.
		if !options.Key.IsZero() || unix.Access(options.Scratch, unix.W_OK) != nil {
			options.Scratch = backupFolder(s).ScratchFor(path, options.Identities)
		}
	}
	show, finish := cmdutil.ProgressBar(e, "verify")
	defer finish()
	options.Progress = show
	ctx, release := claimScratch(ctx, s)
	var report backup.Report
	if offsite.IsURL(path) {
		report, err = verifyRemote(ctx, e, s, path, options)
	} else {
		report, err = backup.Verify(ctx, path, options)
		report.MarkCleared = recordVerification(e, backupFolder(s), report, err)
	}
	v, err := judgeReport(path, report, release(err))
	finish()
	if err != nil {
		return err
	}
	return v.result().Write(e, asJSON)
}

// claimScratch keeps a check in this process from costing a running relay its backups or its space for mail.
func claimScratch(ctx context.Context, s config.Settings) (_ context.Context, release func(error) error) {
	serving := !storage.Locate(s).Shared() && storage.IsListening(ctx, s.StoreDir)
	return (&backup.Folder{StoreDir: s.StoreDir}).ClaimScratch(ctx, serving)
}

func backupFolder(s config.Settings) *backup.Folder {
	return &backup.Folder{Dir: s.BackupDir, StoreDir: s.StoreDir}
}

// recordVerification records the result of a verification, and reports whether that cleared a mark.
// If it fails, as on read-only media, it prints a warning and leaves the exit code to
// the result.
func recordVerification(e cmdutil.Streams, folder *backup.Folder, r backup.Report, verifyErr error) bool {
	cleared, err := safefile.Within(10*time.Second, func() (bool, error) {
		err := folder.RecordVerification(&r, verifyErr)
		return r.MarkCleared, err
	})
	if errors.Is(err, safefile.ErrNotResponding) {
		err = fmt.Errorf("the result was not recorded: the backup folder %w", err)
	}
	if err != nil {
		e.Advise("agentmbx: warning: " + cmdutil.Printable(err.Error()))
	}
	return cleared
}

// expectedKey returns the public key of the configured relay, or zero if there is none. It
// prints a warning if a store exists but its key cannot be read.
func expectedKey(ctx context.Context, e cmdutil.Streams, s config.Settings) (pub wire.PublicKey, err error) {
	if _, err := os.Stat(filepath.Join(s.StoreDir, relay.KeyFile)); err == nil || s.Key != "" {
		key, err := storage.OptionalKey(s)
		if err != nil {
			return pub, fmt.Errorf("load the relay key: %w", err)
		}
		return key.Public(), nil
	}
	exists, err := sqlite.Exists(s.StoreDir)
	if err == nil && exists {
		pub, err = storage.FolderKey(ctx, s.StoreDir)
	}
	if err != nil {
		fmt.Fprintf(e.Err, "agentmbx: warning: cannot read the relay key of the store in %s: %s; set MBX_RELAY_KEY to check that the backup belongs to this relay\n",
			cmdutil.Printable(s.StoreDir), cmdutil.Printable(err.Error()))
	}
	return pub, nil
}

func printReport(e cmdutil.Streams, r backup.Report) error {
	if err := printChecks(e, r.Checks); err != nil {
		return err
	}
	if r.MarkCleared {
		fmt.Fprintln(e.Out, e.Suggest("its failure mark was cleared; if a drill had failed, run agentmbx relay drill again"))
	}
	_, err := fmt.Fprintf(e.Out, "%s: %s\n", cmdutil.Printable(r.File), r.Verdict())
	return err
}

// printChecks omits the checks that passed if the command is quiet.
func printChecks(e cmdutil.Streams, checks []backup.Check) error {
	if cmdutil.IsQuiet(e.Out) {
		checks = slices.DeleteFunc(slices.Clone(checks), func(c backup.Check) bool { return c.OK })
	}
	return cmdutil.PrintTable(e.Out, "", checks, func(c backup.Check) []string { return e.SuggestAll(checkCells(c)) })
}

func checkCells(c backup.Check) []string {
	if c.OK {
		return []string{"ok", c.Name, c.Text}
	}
	return []string{"FAIL", c.Name, c.Text}
}
