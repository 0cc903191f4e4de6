package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// verifyLocalFile verifies the file name on this machine while a remote relay is selected. If name
// is bare and the relay lists a backup of that name, the relay verifies that too.
func verifyLocalFile(ctx context.Context, e cmdutil.Streams, target *connect.Target, name, identity string) (*cmdutil.Result, error) {
	here, err := verifyHere(ctx, e, name, identity)
	if err != nil {
		return nil, err
	}
	if name != filepath.Base(name) {
		return here.result(), nil
	}
	var listed bool
	var there verification
	err = target.With(ctx, e, func(svc admin.API) error {
		list, err := svc.Backups(ctx)
		if listed = isListed(list, name); err != nil || !listed {
			return err
		}
		// The identity is not sent, because the operator may keep it off the relay and have meant the local file.
		report, failed := verifyOnRelay(ctx, e, svc, admin.VerifyArgs{File: name}, nil)
		if report == nil {
			return failed
		}
		there = verification{*report, failed}
		return nil
	})
	onlyHere := "to verify only the file on this machine, write " + input.ShellQuote("./"+name)
	switch {
	case err == nil && listed:
		return combineVerifications(here, there), nil
	case err == nil:
		return here.result(), nil
	case listed, restore.IsLatest(name), ctx.Err() != nil:
		return nil, errors.Join(here.err, classify.Admin(fmt.Errorf("verify the relay's backup %s: %w; %s", name, err, onlyHere)))
	}
	cmdutil.WarnEvenIfQuiet(e, fmt.Sprintf("any backup of this name on the relay was not verified: %s; %s", display.OneLine(err), onlyHere))
	return here.result(), nil
}

// isListed reports whether name means one of the backups in list, even a damaged one.
func isListed(list []backup.Entry, name string) bool {
	_, err := restore.Find(list, name)
	hasName := func(e backup.Entry) bool { return filepath.Base(e.Path) == name }
	return err == nil || restore.IsLatest(name) || slices.ContainsFunc(list, hasName)
}

// verifyHere verifies a file without a store or a relay, so it accepts any relay's key.
func verifyHere(ctx context.Context, e cmdutil.Streams, name, identity string) (verification, error) {
	path, err := filepath.Abs(name)
	if err != nil {
		return verification{}, err
	}
	ids, err := copyIdentities(identity)
	if err != nil {
		return verification{}, err
	}
	show, finish := cmdutil.ProgressBar(e, "verify")
	defer finish()
	report, err := backup.Verify(ctx, path, backup.VerifyOptions{Identities: ids, Scratch: os.TempDir(), Progress: show})
	report.MarkCleared = recordVerification(e, new(backup.Folder), report, err)
	return judgeReport(path, report, err)
}

// reportPair is the result for a name that means both a relay's backup and a local file. The
// embedded report is the relay's, except that its Good covers both.
type reportPair struct {
	backup.Report
	LocalCopy backup.Report `json:"local_copy"`
}

// combineVerifications passes only if both do. Two files with one SHA-256 have the same contents,
// so only one side needs the identity. A wrong identity on this machine still fails.
func combineVerifications(here, there verification) *cmdutil.Result {
	if here.report.SHA256 == there.report.SHA256 {
		onlyDecryptionFailed := there.report.Fault() == "" || there.report.Unopened
		relayLacksIdentity := there.report.Encrypted && onlyDecryptionFailed && there.report.Damage() == ""
		switch {
		case there.err == nil && errors.Is(here.err, backup.ErrEncrypted):
			here.passAsCopyOf("the relay's backup")
		case here.err == nil && relayLacksIdentity && !there.report.Good:
			there.passAsCopyOf("the file on this machine")
		}
	}
	pair := reportPair{there.report, here.report}
	pair.Good = here.err == nil && there.err == nil
	err := errors.Join(here.err, there.err)
	if errkind.Of(there.err) == errkind.ErrUnhealthy { // damage decides the exit code
		err = errkind.Unhealthy(err)
	}
	return cmdutil.Render(pair, func(e cmdutil.Streams, _ reportPair) error {
		return errors.Join(
			cmdutil.PrintLines(e.Out, "on the relay:"), printReport(e, there.report),
			cmdutil.PrintLines(e.Out, "", "on this machine:"), printReport(e, here.report))
	}).FailWith(err)
}

// passAsCopyOf passes a file that could not be decrypted, but is identical to other, which is good.
func (v *verification) passAsCopyOf(other string) {
	v.report.Checks = append(slices.DeleteFunc(v.report.Checks, func(c backup.Check) bool { return !c.OK }),
		backup.Check{Name: backup.CheckDecrypt, OK: true, Text: "not needed: it has the SHA-256 of " + other + ", which is good"})
	v.report.Good, v.report.Unopened, v.err = true, false, nil
}
