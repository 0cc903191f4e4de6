package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// copyFolder manages the older copies in the folder of "relay backup FOLDER/". The command does
// that itself, because the relay may be remote or an older release.
type copyFolder struct {
	dir    string        // "" unless FILE is a folder
	keep   int           // 0 keeps all
	maxAge time.Duration // of a copy that makes a backup unnecessary; 0 always takes one

	older   *backup.OlderCopies // set by review, unless listErr is
	listErr error
}

// setDestination takes the folder from a, and validates --keep.
func (f *copyFolder) setDestination(cmd *cobra.Command, a admin.BackupArgs) error {
	if strings.HasSuffix(a.File, "/") {
		f.dir = a.File
	}
	switch {
	case !cmd.Flags().Changed("keep"):
		return nil
	case f.keep < 1:
		return errkind.Usage(errors.New("--keep must be at least 1: omit it to keep all copies"))
	case f.dir == "":
		return errkind.Usage(errors.New("--keep applies to copies in a folder: name one, as in /mnt/usb/relay/, or set MBX_BACKUP_KEEP for the backup folder"))
	case a.Redact:
		return errkind.Usage(errors.New("a redacted backup has no mail, so it cannot replace older copies: omit --keep"))
	}
	return nil
}

// setMaxAge validates --if-older-than. It must follow setDestination.
func (f *copyFolder) setMaxAge(cmd *cobra.Command, a admin.BackupArgs) (err error) {
	const flag = "if-older-than"
	switch {
	case !cmd.Flags().Changed(flag):
		return nil
	case f.dir == "":
		return errkind.Usage(errors.New("--if-older-than applies to copies in a folder: name one, as in /mnt/usb/relay/"))
	case a.Redact:
		return errkind.Usage(errors.New("a redacted backup has no mail, so it never counts as a recent copy: omit --if-older-than"))
	}
	f.maxAge, err = cmdutil.Duration("--"+flag, cmd.Flag(flag).Value.String(), false)
	return err
}

// review lists the copies that precede latest, and warns if the relay has lost their store.
func (f *copyFolder) review(ctx context.Context, e cmdutil.Streams, svc admin.API, latest backup.Manifest) {
	if f.dir == "" {
		return
	}
	f.older, f.listErr = f.listOlder(ctx, svc, latest)
	if f.listErr != nil {
		if f.keep == 0 { // otherwise the command fails with it
			cmdutil.WarnEvenIfQuiet(e, "the folder's older copies were not checked: "+display.OneLine(f.listErr))
		}
		return
	}
	if previous, ok := f.older.NewestPredatesStore(); ok {
		cmdutil.WarnEvenIfQuiet(e, fmt.Sprintf("the relay's store was created after its previous copy, %s (%s; hosts: %d, items: %d), "+
			"so the relay may have started empty: check that its volume is mounted, or restore that copy; --keep never removes an earlier store's copies",
			previous.Path, display.Time(previous.Receipt.At), previous.Receipt.Enrolments, previous.Receipt.Items))
	}
}

func (f *copyFolder) listOlder(ctx context.Context, svc admin.API, latest backup.Manifest) (*backup.OlderCopies, error) {
	if latest.StoreCreated.IsZero() { // a dry run
		current, err := identifyStore(ctx, svc)
		if err != nil {
			return nil, err
		}
		latest.RelayKey, latest.Epoch, latest.StoreCreated = current.RelayKey, current.Epoch, current.StoreCreated
	}
	return backup.ListOlderCopies(ctx, f.dir, latest)
}

// identifyStore returns the fields that would identify svc's store in a new manifest.
func identifyStore(ctx context.Context, svc admin.API) (backup.Manifest, error) {
	status, err := svc.Status(ctx)
	if err != nil {
		return backup.Manifest{}, fmt.Errorf("identify the relay's store: %w", err)
	}
	return backup.Manifest{RelayKey: status.Key, Epoch: status.Epoch, StoreCreated: status.CreatedAt}, nil
}

// applyKeep removes the expired copies that review has listed, and adds them to latest.Pruned.
func (f *copyFolder) applyKeep(latest *backup.Manifest) error {
	if f.keep == 0 {
		return nil
	}
	err := f.listErr
	if err == nil {
		var removed []string
		removed, err = f.older.Prune(f.keep)
		latest.Pruned = append(latest.Pruned, removed...)
	}
	if err != nil {
		return fmt.Errorf("the backup was saved, but older copies could not be removed: %w", err)
	}
	return nil
}

// reportPlan returns the result of a dry run, with the copies that --keep would remove.
func (f *copyFolder) reportPlan(ctx context.Context, e cmdutil.Streams, svc admin.API, plan admin.Plan) (*cmdutil.Result, error) {
	f.review(ctx, e, svc, backup.Manifest{At: time.Now()})
	if f.keep > 0 {
		if f.listErr != nil {
			return nil, f.listErr
		}
		if expired := f.older.Expired(f.keep); len(expired) > 0 {
			plan.Effect += "; then remove " + strings.Join(expired, ", ")
		}
	}
	return cmdutil.Lines(plan, "would "+plan.Effect), nil
}
