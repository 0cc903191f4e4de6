package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"os"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// takenBackup is the result of "relay backup".
type takenBackup struct {
	backup.Manifest
	Drill *drill.Receipt `json:"drill,omitempty"`
}

// checkedCopy is the result of "relay backup FILE" if the command has checked FILE itself.
type checkedCopy struct {
	takenBackup
	Checked string `json:"checked"` // checkedInFull or checkedByChecksum
}

const (
	checkedInFull     = "full"
	checkedByChecksum = "checksum"
)

// copyIdentities returns the identities in file or, if that is "", in the environment. It ignores
// this machine's settings files, which belong to another relay than a remote one.
func copyIdentities(file string) ([]age.Identity, error) {
	configured, err := cmdutil.EnvPath("MBX_BACKUP_AGE_IDENTITY_FILE")
	if err != nil {
		return nil, err
	}
	s := config.Settings{AgeIdentityFile: configured, AgeIdentity: input.Trim(os.Getenv("MBX_BACKUP_AGE_IDENTITY"))}
	return s.Identities(file)
}

// verifyCopy verifies a new backup that is known to have the SHA-256 in m, if it can be read with
// o. It removes a damaged one. One that could not be checked stays, as the relay has verified it.
func verifyCopy(ctx context.Context, e cmdutil.Streams, m backup.Manifest, o backup.VerifyOptions) (checked string, _ error) {
	if m.Encrypted && len(o.Identities) == 0 {
		return checkedByChecksum, nil
	}
	key, err := wire.ParsePublicKey(m.RelayKey)
	if err != nil {
		return "", fmt.Errorf("read the relay key in the manifest of %s: %w", m.File, err)
	}
	show, finish := cmdutil.ProgressBar(e, "verify")
	defer finish()
	o.Key, o.Progress = key, show
	report, err := backup.Verify(ctx, m.File, o)
	if err == nil {
		err = errkind.Unhealthy(report.Err())
	}
	switch {
	case err == nil:
		return checkedInFull, nil
	case report.Damage() == "":
		return "", fmt.Errorf("%w; the copy was kept, because it has the SHA-256 of the backup that the relay verified", err)
	}
	if removeErr := errors.Join(os.Remove(m.File), os.Remove(m.File+".json")); removeErr != nil {
		return "", errors.Join(err, removeErr)
	}
	return "", fmt.Errorf("%w; the copy was removed", err)
}

func (a restoreAdvice) printCopy(e cmdutil.Streams, c checkedCopy) error {
	how := "verified in full on this machine"
	if c.Checked == checkedByChecksum {
		how = "has the SHA-256 of the backup that the relay verified; add --identity to verify it in full"
	}
	return a.printWith(e, c.takenBackup, describe.Fact{Label: "this copy", Value: how})
}

func (a restoreAdvice) printBackup(e cmdutil.Streams, b takenBackup) error { return a.printWith(e, b) }

func (a restoreAdvice) printWith(e cmdutil.Streams, b takenBackup, more ...describe.Fact) error {
	facts := append(e.SuggestInFacts(a.describe(b.Manifest)), more...)
	if err := cmdutil.PrintFacts(e.Out, facts); err != nil || b.Drill == nil {
		return err
	}
	return errors.Join(cmdutil.PrintLines(e.Out, ""), drillFormat{}.print(e, *b.Drill))
}
