// Package backupcmd implements the backup, verify, restore and drill commands.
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
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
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

With --if-older-than, the command does nothing if the folder has an undamaged copy of this
store that is younger than AGE. With --json, it then prints that copy's manifest and
"skipped": true. A copy that is redacted or dated over five minutes ahead does not count.
A recent download through the same context or URL needs no network, so a new key or store
gets its first copy only once that download is AGE old. If two such runs overlap on one
machine, the second waits for the first. After 30 minutes or AGE, it warns and goes ahead.

--drill then runs agentmbx relay drill, on the relay's own newest backup or, if it has none,
on FILE. With --json, the result is in "drill". If the drill fails, so does the command, and
--keep removes nothing. The copy stays, and still counts as recent.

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
  agentmbx relay backup ~/relay-backups/ --context prod --if-older-than 23h30m --drill --keep 30 --quiet`,
		Args: cmdutil.NArgs(0, 1, ""),
	}
	cmdutil.Takes(cmd, cmdutil.NewBackup)
	return BindBackup(e, cmd)
}

// backupCommand is one run of "relay backup".
type backupCommand struct {
	e      cmdutil.Streams
	cmd    *cobra.Command
	target *connect.Target

	args             admin.BackupArgs
	folder           copyFolder
	identity         string
	newFolder, drill bool
	dryRun, asJSON   *bool

	source string // see downloadSource
}

// BindBackup completes a command that takes a backup.
func BindBackup(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	c := &backupCommand{e: cmdutil.BindQuiet(e, cmd), cmd: cmd, target: connect.Bind(cmd, "backup-dir"), dryRun: cmdutil.DryRunFlag(cmd), asJSON: cmdutil.JSONFlag(cmd)}
	flags := cmd.Flags()
	flags.BoolVar(&c.args.Redact, "redact", false, "omit all mail, including its subjects, and all alerts")
	flags.BoolVar(&c.args.Plain, "plain", false, "do not encrypt this backup, even if encryption is configured")
	flags.BoolVar(&c.newFolder, "new-folder", false, "accept a backup folder that is missing or was replaced")
	flags.BoolVar(&c.args.TakeOver, "take-over", false, "make this the relay that a recovery restores from the bucket")
	if cmdutil.TakesOptionalPath(cmd) {
		cmdutil.File.FlagVar(cmd, &c.identity, "identity", "", "age identity `file` to decrypt and verify FILE with")
		flags.IntVar(&c.folder.keep, "keep", 0, "if FILE is a folder, keep only the newest `N` copies of this store in it")
		cmdutil.Word.Flag(cmd, "if-older-than", "", "if FILE is a folder, do nothing unless its newest copy is older than `AGE`, such as 23h30m")
		flags.BoolVar(&c.drill, "drill", false, "run a drill after the backup")
	}
	cmdutil.Check(cmd, c.checkArgs)
	return c.target.SettingsBuilder(c.e).Run(func(ctx context.Context, s config.Settings, args []string) error {
		if err := c.checkLatest(cmp.Or(args...)); err != nil {
			return err
		}
		return c.run(ctx, s)
	})
}

func (c *backupCommand) checkArgs(args []string) (err error) {
	switch hasFile := len(args) == 1; {
	case !hasFile && c.identity != "":
		return errkind.Usage(errors.New("--identity verifies the copy in FILE: name a file or folder, or omit it"))
	case hasFile && c.args.TakeOver:
		return errkind.Usage(errors.New("--take-over applies to the bucket: omit FILE"))
	case hasFile && c.newFolder:
		return errkind.Usage(errors.New("--new-folder applies to the backup folder: omit FILE"))
	case c.drill && c.args.Redact:
		return errkind.Usage(errors.New("a redacted backup has no mail to drill: omit --drill"))
	case hasFile:
		if c.args.File, err = resolveDestination(args[0]); err != nil {
			return err
		}
	}
	return cmp.Or(c.folder.setDestination(c.cmd, c.args), c.folder.setMaxAge(c.cmd, c.args))
}

// checkLatest explains a FILE that was probably meant as the name of a backup.
func (c *backupCommand) checkLatest(file string) error {
	if file != restore.Latest || c.folder.dir != "" {
		return nil
	}
	const other = "to copy the newest backup, use agentmbx relay admin backups download latest FILE"
	if c.target.Remote() {
		return errkind.Usage(errors.New("FILE is where a new backup goes: write ./latest for a file of that name; " + other))
	}
	// Not refused, because scripts may use this name.
	connect.PrintNote(c.cmd, `a new backup goes into the file ./latest, which "latest" then means in this folder; `+other)
	return nil
}

// run takes a backup, unless the folder has a recent copy.
func (c *backupCommand) run(ctx context.Context, s config.Settings) (err error) {
	if c.folder.dir != "" {
		if c.source, err = downloadSource(c.target); err != nil {
			return err
		}
	}
	if c.folder.maxAge == 0 {
		return c.target.With(ctx, c.e, func(svc admin.API) error { return c.write(c.backUp(ctx, s, svc)) })
	}
	if recent, err := c.folder.findRecentDownload(ctx, c.source); err != nil || recent != nil {
		return c.writeRecent(recent, err)
	}
	if !*c.dryRun { // lock before opening a stopped relay's store, which another run would have locked
		unlock, lockErr := c.folder.lock(ctx, c.e)
		if lockErr != nil {
			return classify.Admin(lockErr)
		}
		defer func() { err = errors.Join(err, unlock()) }()
	}
	return c.target.With(ctx, c.e, func(svc admin.API) error {
		if recent, err := c.folder.findRecentOfStore(ctx, svc); err != nil || recent != nil {
			return c.writeRecent(recent, err)
		}
		return c.write(c.backUp(ctx, s, svc))
	})
}

func (c *backupCommand) writeRecent(recent *backup.Entry, err error) error {
	if err != nil {
		return c.write(nil, err)
	}
	return c.write(reportRecent(*recent, *c.dryRun), nil)
}

func (c *backupCommand) write(r *cmdutil.Result, err error) error {
	if err == nil {
		err = r.Write(c.e, *c.asJSON)
	}
	return classify.Admin(err)
}

// backUp takes the backup, checks the copy, drills and prunes.
func (c *backupCommand) backUp(ctx context.Context, s config.Settings, svc admin.API) (_ *cmdutil.Result, err error) {
	e, a := c.e, c.args
	noteIgnoredSettings(ctx, e, svc, c.target, "backup.dir", "backup.age_recipient", "backup.compress")
	if !a.Plain {
		if err := checkRelayEncrypts(ctx, svc, s); err != nil {
			return nil, err
		}
	}
	fetch := a.File != "" && c.target.Remote()
	checkCopy := fetch || c.identity != "" // a local relay verifies FILE as it writes it
	var options backup.VerifyOptions
	if checkCopy {
		if options.Identities, err = copyIdentities(c.identity); err != nil {
			return nil, err
		}
	}
	if *c.dryRun {
		plan, err := planBackup(ctx, s, svc, a, fetch, c.newFolder)
		if err != nil {
			return nil, err
		}
		if c.drill {
			plan.Effect += "; then run a drill"
		}
		return c.folder.reportPlan(ctx, e, svc, plan)
	}
	var m backup.Manifest
	var atRelay string
	var uploadErr, drillErr, keepErr error
	start := time.Now()
	switch client, onSocket := connect.Socket(svc); {
	case fetch:
		if m, atRelay, err = fetchBackup(ctx, e, svc, a, c.source); m.File != "" {
			uploadErr, err = err, nil
		}
	case onSocket && a.File != "":
		m, err = backupToFile(ctx, e, s, client, a)
	default:
		m, err = takeBackup(ctx, e, svc, a, c.newFolder)
	}
	if err != nil {
		return nil, err
	}
	c.folder.review(ctx, e, svc, m)
	c.folder.warnOfClocks(e, m, start)
	advice := adviseRestore(ctx, svc, m, cmp.Or(atRelay, m.File), e.Target.Pinned(s.StoreDir))
	taken := takenBackup{Manifest: m}
	var checked string
	if checkCopy {
		if checked, err = c.checkCopy(ctx, s, m, options); err != nil {
			return nil, errors.Join(err, uploadErr)
		}
	}
	if c.drill && uploadErr == nil { // otherwise the drill would use an older off-site backup
		if taken.Drill, drillErr = c.drillBackup(ctx, s, svc, m); drillErr != nil {
			drillErr = fmt.Errorf("the backup was saved, but its drill did not pass: %w", drillErr)
		}
	}
	if drillErr == nil { // otherwise the older copies may be the only ones that can be restored
		keepErr = c.folder.applyKeep(&taken.Manifest)
	}
	result := cmdutil.Render(taken, advice.printBackup)
	if checkCopy {
		result = cmdutil.Render(checkedCopy{taken, checked}, advice.printCopy)
	}
	return result.FailWith(errors.Join(uploadErr, drillErr, keepErr)), nil
}

// checkCopy is verifyCopy, in a local relay's scratch folder if there is one.
func (c *backupCommand) checkCopy(ctx context.Context, s config.Settings, m backup.Manifest, o backup.VerifyOptions) (checked string, err error) {
	if c.target.Remote() {
		return verifyCopy(ctx, c.e, m, o)
	}
	o.Scratch = backupFolder(s).ScratchFor(m.File, o.Identities)
	ctx, release := claimScratch(ctx, s)
	checked, err = verifyCopy(ctx, c.e, m, o)
	return checked, release(err)
}

// drillBackup runs the relay's own drill, which needs none of its keys here, and is logged. A remote
// relay does not get the identity, which is for the downloaded copy.
func (c *backupCommand) drillBackup(ctx context.Context, s config.Settings, svc admin.API, m backup.Manifest) (_ *drill.Receipt, err error) {
	var a admin.DrillArgs
	if c.identity != "" && !c.target.Remote() {
		if a.Identity, err = filepath.Abs(c.identity); err != nil {
			return nil, err
		}
	}
	receipt, err := drillViaService(ctx, c.e, svc, a, nil)
	if errors.Is(err, errkind.ErrNotFound) && !c.target.Remote() { // m is the only backup, as without a schedule
		a.File = m.File
		return drillLocally(ctx, c.e, s, svc, a)
	}
	return receipt, err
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
	info, statErr := safefile.Within(time.Minute, func() (fs.FileInfo, error) { return os.Stat(path) })
	if errors.Is(statErr, safefile.ErrNotResponding) { // cron reports nothing of a job that never ends
		return "", fmt.Errorf("%s %w: check its disk or share", path, statErr)
	}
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
