package storage

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// upgradeOptions applies the backup settings to the copy taken before a schema migration.
func upgradeOptions(s config.Settings) (sqlite.UpgradeOptions, error) {
	recipients, err := backup.ParseRecipients(s.AgeRecipient)
	if err != nil {
		return sqlite.UpgradeOptions{}, errkind.Usage(fmt.Errorf("MBX_BACKUP_AGE_RECIPIENT: %w", err))
	}
	return sqlite.UpgradeOptions{Recipients: recipients, AllowUnencrypted: s.AllowUnencrypted, Verify: func(ctx context.Context, path string) error {
		report, err := backup.Verify(ctx, path, backup.VerifyOptions{Scratch: s.StoreDir})
		if err == nil && !report.Good {
			return errkind.Unhealthy(fmt.Errorf("%w: %s; restore a backup with agentmbx relay restore", sqlite.ErrDamaged, report.Fault()))
		}
		return err
	}}, nil
}
