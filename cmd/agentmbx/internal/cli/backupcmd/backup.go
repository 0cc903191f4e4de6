// Package backupcmd implements the backup, verify, restore and drill commands.
package backupcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func NewBackup(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "backup [FILE]",
		Short: "Take a backup now and verify it",
		Long: `Take a backup now and verify it. The relay keeps delivering mail meanwhile. If another
backup is running, the command waits for it.

Without FILE, the backup goes into the backup folder, where it counts as unscheduled:
MBX_BACKUP_KEEP applies to those and to scheduled backups separately. The command
names the old backups that it removes.
If MBX_BACKUP_URL is set, it is also uploaded, and the command fails if the upload does.
With FILE, it is written there, and the relay never prunes it. If a running relay cannot
write to FILE, as under systemd's PrivateTmp, the backup passes through the store's folder.

If FILE is a folder, the backup goes into it and is named after the current time. Once
it is verified, --keep N removes all but the newest N such copies of this store. Copies of
other stores or relays, and files that you named, stay. The command warns, even with
--quiet, if the folder's newest copy of this relay predates its store: the relay may
have started empty.

A remote relay takes its backup as without FILE, and the command then downloads it to
FILE, which requires full or backups access. The copy is verified in full if it is
unencrypted, or with --identity, MBX_BACKUP_AGE_IDENTITY or MBX_BACKUP_AGE_IDENTITY_FILE.
Otherwise its SHA-256 is compared with that of the backup that the relay verified.
If only the upload fails, the command saves the copy and then fails.

A backup is one file and a manifest, FILE.json. It does not contain the relay's key.
Keep the key elsewhere: a restore needs it.

If the store requires encrypted backups and this command has no age recipient, it
exits with code 3.

If the folder that held this store's backups is missing or was replaced, as when its
disk is not mounted, the command exits with code 3. Use --new-folder to start again there.

If two relays have used the bucket with one key, --take-over makes this the one that a
recovery restores. Stop the other first. Its revocations are not merged.

A backup contains mail, whose subjects are not encrypted, and the text of unresolved
alerts. Use --redact to omit both from a backup that you share. It still contains
metadata: host and account names, keys, network addresses, who wrote to whom and when,
message IDs, the mailbox names in the IDs of receipts, and the relay log with operators'
names and reasons. Without FILE, it goes into the store's folder and is never uploaded
or pruned. Add --plain so that it can be read without your age identity. Never share
the identity: it decrypts every backup.`,
		Example: `  agentmbx relay backup --store-dir ./data
  agentmbx relay backup /tmp/for-support.db --redact --plain
  agentmbx relay backup /mnt/usb/relay.db --json
  agentmbx relay backup ~/relay-backups/ --context prod --keep 30 --quiet`,
		Args: cmdutil.NArgs(0, 1, ""),
	}
	cmdutil.Takes(cmd, cmdutil.NewBackup)
	return BindBackup(e, cmd)
}

// BindBackup completes a command that takes a backup.
func BindBackup(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	e = cmdutil.BindQuiet(e, cmd)
	target, dryRun := connect.Bind(cmd, "backup-dir"), cmdutil.DryRunFlag(cmd)
	var newFolder bool
	var a admin.BackupArgs
	cmd.Flags().BoolVar(&a.Redact, "redact", false, "omit all mail, including its subjects, and all alerts")
	cmd.Flags().BoolVar(&a.Plain, "plain", false, "do not encrypt this backup, even if encryption is configured")
	cmd.Flags().BoolVar(&newFolder, "new-folder", false, "accept a backup folder that is missing or was replaced")
	cmd.Flags().BoolVar(&a.TakeOver, "take-over", false, "make this the relay that a recovery restores from the bucket")
	var identity string
	var folder copyFolder
	if cmdutil.TakesOptionalPath(cmd) {
		cmdutil.File.FlagVar(cmd, &identity, "identity", "", "age identity `file` to decrypt and verify FILE with")
		cmd.Flags().IntVar(&folder.keep, "keep", 0, "if FILE is a folder, keep only the newest `N` copies of this store in it")
	}
	cmdutil.Check(cmd, func(args []string) (err error) {
		if len(args) == 0 && identity != "" {
			return errkind.Usage(errors.New("--identity verifies the copy in FILE: name a file or folder, or omit it"))
		}
		if len(args) == 1 && a.TakeOver {
			return errkind.Usage(errors.New("--take-over applies to the bucket: omit FILE"))
		}
		if len(args) == 1 && newFolder {
			return errkind.Usage(errors.New("--new-folder applies to the backup folder: omit FILE"))
		}
		if len(args) == 1 {
			if a.File, err = resolveDestination(args[0]); err != nil {
				return err
			}
		}
		return folder.setDestination(cmd, a)
	})
	return target.Builder(e).Report(func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		if cmp.Or(args...) == restore.Latest && !strings.HasSuffix(a.File, "/") {
			const other = "to copy the newest backup, use agentmbx relay admin backups download latest FILE"
			if target.Remote() {
				return nil, errkind.Usage(errors.New("FILE is where a new backup goes: write ./latest for a file of that name; " + other))
			}
			// Not refused, because scripts may use this name.
			connect.PrintNote(cmd, `a new backup goes into the file ./latest, which "latest" then means in this folder; `+other)
		}
		noteIgnoredSettings(ctx, e, svc, target, "backup.dir", "backup.age_recipient")
		s, err := target.LocalSettings()
		if err != nil {
			return nil, err
		}
		if !a.Plain {
			if err := checkRelayEncrypts(ctx, svc, s); err != nil {
				return nil, err
			}
		}
		fetch := a.File != "" && target.Remote()
		checkCopy := fetch || identity != "" // a local relay verifies FILE as it writes it
		var options backup.VerifyOptions
		if checkCopy {
			if options.Identities, err = copyIdentities(identity); err != nil {
				return nil, err
			}
		}
		if *dryRun {
			plan, err := planBackup(ctx, s, svc, a, fetch, newFolder)
			if err != nil {
				return nil, err
			}
			return folder.reportPlan(ctx, e, svc, plan)
		}
		var m backup.Manifest
		var atRelay string
		var uploadErr error
		switch c, onSocket := connect.Socket(svc); {
		case fetch:
			if m, atRelay, err = fetchBackup(ctx, e, svc, a); m.File != "" {
				uploadErr, err = err, nil
			}
		case onSocket && a.File != "":
			m, err = backupToFile(ctx, e, s, c, a)
		default:
			m, err = takeBackup(ctx, e, svc, a, newFolder)
		}
		if err != nil {
			return nil, err
		}
		folder.review(ctx, e, svc, m)
		advice := adviseRestore(ctx, svc, m, cmp.Or(atRelay, m.File), e.Target.Pinned(s.StoreDir))
		if !checkCopy {
			keepErr := folder.applyKeep(&m)
			return cmdutil.Render(m, advice.printManifest).FailWith(keepErr), nil
		}
		release := func(err error) error { return err }
		if !fetch {
			options.Scratch = scratchFolder(s, m.File)
			ctx, release = claimScratch(ctx, s)
		}
		checked, err := verifyCopy(ctx, e, m, options)
		if err := release(err); err != nil {
			return nil, errors.Join(err, uploadErr)
		}
		keepErr := folder.applyKeep(&checked.Manifest)
		return cmdutil.Render(checked, advice.printCopy).FailWith(errors.Join(uploadErr, keepErr)), nil
	})
}

func planBackup(ctx context.Context, s config.Settings, svc admin.API, a admin.BackupArgs, fetch, newFolder bool) (admin.Plan, error) {
	if fetch {
		return planFetch(ctx, svc, a)
	}
	if c, onSocket := connect.Socket(svc); onSocket && a.File != "" {
		return planBackupToFile(ctx, s, c, a)
	}
	return svc.PlanJob(ctx, backupRequest(a, newFolder))
}

// resolveDestination returns FILE as an absolute path, which ends in a slash for a directory.
func resolveDestination(file string) (string, error) {
	if file == "" {
		return "", errkind.Usage(errors.New("FILE is empty"))
	}
	if err := cmdutil.CheckOutputFile(file, "omit it to take a backup, list backups with agentmbx relay backups"); err != nil {
		return "", err
	}
	path, err := filepath.Abs(file)
	info, statErr := os.Stat(path)
	isFolder := statErr == nil && info.IsDir()
	if isFolder || strings.HasSuffix(file, "/") {
		path += "/"
	}
	return path, err
}

func backupRequest(a admin.BackupArgs, newFolder bool) jobs.Request {
	q := jobs.Request{Job: admin.JobBackup, By: cmdutil.Actor(), Confirm: newFolder}
	if a.File != "" {
		q.Job = admin.JobBackupFile
	}
	if a != (admin.BackupArgs{}) {
		q.Args, _ = json.Marshal(a) // strings and booleans always encode
	}
	return q
}

// takeBackup runs a backup job. a.File is a path as svc sees it.
func takeBackup(ctx context.Context, e cmdutil.Streams, svc admin.API, a admin.BackupArgs, newFolder bool) (backup.Manifest, error) {
	run, err := connect.QueueJob(ctx, e, svc, backupRequest(a, newFolder))
	if err != nil {
		return backup.Manifest{}, err
	}
	if run.Job == admin.JobBackup {
		return backupOfRun(ctx, svc, run, nil)
	}
	return parseManifest(run)
}

func parseManifest(run jobs.Run) (m backup.Manifest, err error) {
	if json.Unmarshal(run.Result, &m) != nil {
		err = fmt.Errorf("the backup was taken, but its manifest cannot be parsed: %s", run.Detail)
	}
	return m, err
}

func (a restoreAdvice) printManifest(e cmdutil.Streams, r backup.Manifest) error {
	return cmdutil.PrintFacts(e.Out, e.SuggestInFacts(a.describe(r)))
}

// checkRelayEncrypts refuses a backup if the command's settings s ask for encryption, but the
// running relay, which uses its own, has no recipient.
func checkRelayEncrypts(ctx context.Context, svc admin.API, s config.Settings) error {
	const key = "backup.age_recipient"
	asksForEncryption := s.AgeRecipient != "" || s.EncryptionProblem != ""
	if !asksForEncryption || s.AllowUnencrypted || !connect.Running(svc) {
		return nil
	}
	status, err := svc.Status(ctx)
	if err != nil {
		return fmt.Errorf("ask the running relay whether it encrypts backups: %w", err)
	}
	if status.BackupSettings[key] != daemon.BackupSettings(config.Settings{})[key] {
		return nil
	}
	return errkind.Refused(fmt.Errorf("the settings ask for encryption, but the running relay has no age recipient: %s",
		cmp.Or(s.EncryptionProblem, "restart it with these settings, or pass --plain")))
}

// restoreAdvice says how to restore a new backup. It is only for text: the command in a manifest
// stays the one for a stopped relay, which scripts and older releases run.
type restoreAdvice struct{ command, step string }

// adviseRestore returns the advice for the backup m, which the relay knows as path.
func adviseRestore(ctx context.Context, svc admin.API, m backup.Manifest, path, selection string) (a restoreAdvice) {
	status, err := svc.Status(ctx)
	if err != nil {
		return restoreAdvice{m.Restore, "see agentmbx relay restore -h; the relay's status is unknown: " + display.OneLine(err)}
	}
	if status.Setup == nil { // no relay is running
		return restoreAdvice{command: m.Restore}
	}
	if status.ReadOnly {
		return restoreAdvice{step: "use a token with full access: see agentmbx relay restore -h"}
	}
	m.File = path
	a.command, a.step = describe.HowToRestore(status, m, selection)
	return a
}

// describe returns the facts of m, with the advice in place of its restore command.
func (a restoreAdvice) describe(m backup.Manifest) describe.Facts {
	m.Restore = a.command
	facts := cmdutil.Describer().Manifest(m)
	if a.step != "" {
		facts = append(facts, describe.Fact{Label: "to restore", Value: a.step})
	}
	return facts
}
