package storage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// OpenOptions configures [Location.Open].
type OpenOptions struct {
	Streams   cmdutil.Streams     // for a progress bar, and the log of a schema migration
	Progress  func(reason string) // receives what the start is waiting for
	Committed func(sqlite.Commit) // called after each commit; may be nil
	Log       *slog.Logger
	// Restarted is set if this process has served the store before, and so has already used
	// MBX_RELAY_RESTORE_FROM.
	Restarted bool
}

// reportMigration announces a schema migration.
func (o OpenOptions) reportMigration(from, to int) {
	o.Progress("the store is being migrated")
	o.Log.Info("migrating the store", "from_schema", from, "to_schema", to)
}

// upgradeLog returns the log for a schema migration or a repair, because o.Log is muted while a start is retried.
func (o OpenOptions) upgradeLog(s config.Settings) *slog.Logger {
	return o.Streams.NewLog(s.LogFormat, o.Streams.Out, o.Streams.Err)
}

var storeLostHint = "if it was lost, set the relay's variables, such as MBX_BACKUP_URL, and " +
	display.Advice("run agentmbx relay restore URL", "redeploy with MBX_RELAY_RESTORE_FROM")

// upgradeOptions applies the backup settings to the copy taken before a schema migration.
func upgradeOptions(s config.Settings) (sqlite.UpgradeOptions, error) {
	recipients, err := backup.ParseRecipients(s.AgeRecipient)
	if err != nil {
		return sqlite.UpgradeOptions{}, errkind.Usage(fmt.Errorf("MBX_BACKUP_AGE_RECIPIENT: %w", err))
	}
	step := "; restore a backup with agentmbx relay restore FILE"
	if usesVariables(s) {
		step = "" // ExplainStart adds it
	}
	return sqlite.UpgradeOptions{Recipients: recipients, AllowUnencrypted: s.AllowUnencrypted, RequireEncryption: s.EncryptionProblem != "", Verify: func(ctx context.Context, path string) error {
		report, err := backup.Verify(ctx, path, backup.VerifyOptions{Scratch: s.StoreDir})
		if err == nil && !report.Good {
			return errkind.Unhealthy(fmt.Errorf("%w: %s%s", store.ErrDamaged, report.Fault(), step))
		}
		return err
	}}, nil
}

// InfoOf opens an existing store just to read its key, epoch and schema version.
func InfoOf(ctx context.Context, l Location) (in store.Info, err error) {
	st, err := l.OpenExisting(ctx)
	if err != nil {
		return in, err
	}
	in, err = store.View(ctx, st, store.Reader.Info)
	return in, errors.Join(err, st.Close())
}
