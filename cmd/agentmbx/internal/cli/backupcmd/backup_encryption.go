package backupcmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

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
