package drill

import (
	"context"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// verifyBackup verifies the backup in place, against this relay's key.
func (d *drill) verifyBackup(ctx context.Context) error {
	key := d.Key.Public()
	rep, err := backup.Verify(ctx, d.File, backup.VerifyOptions{
		Name: d.Name, Key: key, FormerKeys: d.FormerKeys, Identities: d.Identities, Scratch: d.scratchDir, Progress: d.Progress, Now: d.Now,
	})
	if err != nil {
		return err
	}
	d.report, d.receipt.SHA256 = rep, rep.SHA256
	for _, c := range rep.Checks {
		d.addCheck("backup: "+c.Name, c.OK, "%s", c.Text)
	}
	if key.IsZero() {
		needs := "the relay's key"
		if pub := rep.Info.RelayKey; !pub.IsZero() {
			needs = "the relay key " + pub.Fingerprint()
		}
		return d.failCheck("relay key", "a restore needs %s, which is missing: set MBX_RELAY_KEY or put relay.key back", needs)
	}
	if !rep.Good {
		return errStop
	}
	return nil
}

// restoreBackup restores the verified backup into an empty folder, as on a new machine.
func (d *drill) restoreBackup(ctx context.Context) (err error) {
	dir := d.storeDir()
	if err := safefile.Mkdir(dir, 0o700); err != nil {
		return err
	}
	if d.lock, err = sqlite.AcquireLock(ctx, dir, 0, nil); err != nil {
		return err
	}
	d.restored, err = restore.File(ctx, d.File, restore.Options{
		PrivateKey: d.Key, FormerKey: d.report.Info.RelayKey.Fingerprint(), // verifyBackup has accepted that key
		CopyOf: d.Name, Verified: &d.report, StoreDir: dir, Key: d.Key.Public(), Lock: d.lock, Identities: d.Identities, Actor: "drill",
		Version: d.Version, Log: slog.New(slog.DiscardHandler), // a "store restored" log line would alarm the operator
		Now: d.Now, Progress: d.Progress, Free: d.Free,
	})
	if err != nil {
		return err
	}
	d.receipt.TakenAt = d.restored.TakenAt
	if d.receipt.TakenAt.IsZero() {
		d.receipt.TakenAt = d.report.TakenAt()
	}
	if !d.Options.TakenAt.IsZero() {
		d.receipt.TakenAt = d.Options.TakenAt
	}
	age := d.receipt.At.Sub(d.receipt.TakenAt)
	d.receipt.RPO = max(age, 0).Seconds()
	d.receipt.Items = d.restored.After.Items
	d.passCheck("restore", "%s and %s, into an empty folder", display.Plural(d.restored.After.Items, "item"), display.Plural(d.restored.After.Enrolments, "host"))
	if age < -time.Minute {
		d.passCheck("age", "the backup is dated %s in the future: a clock was or is wrong", FormatSeconds(-age.Seconds()))
	} else {
		d.passCheck("age", "%s: the backup lacks newer mail", FormatSeconds(d.receipt.RPO))
	}
	return nil
}

func (d *drill) storeDir() string { return filepath.Join(d.scratchDir, "store") }

// freeWithoutReserve reports a device size of 0, so that the scratch store reserves no
// space. A drill simply ends if the disk fills.
func (d *drill) freeWithoutReserve(dir string) (left, size int64, err error) {
	left, err = d.Free(dir)
	return left, 0, err
}

// openStore opens the restored store and checks that it has a new epoch, without which
// hosts would not notice the restore.
func (d *drill) openStore(ctx context.Context) (err error) {
	lock := d.lock
	d.lock = nil // Open takes over the lock, even if it fails
	d.st, err = sqlite.Open(ctx, sqlite.Options{Dir: d.storeDir(), Key: d.Key.Public(), Lock: lock, Now: d.Now, Free: d.freeWithoutReserve})
	if err != nil {
		return err
	}
	var in store.Info
	if err := d.st.View(ctx, func(r store.Reader) (err error) { in, err = r.Info(); return err }); err != nil {
		return err
	}
	switch {
	case in.Epoch == "" || in.Epoch == d.report.Info.Epoch:
		return d.failCheck("new epoch", "the restored store has the backup's epoch %s: hosts would not notice the restore", in.Epoch)
	case in.Epoch != d.restored.To:
		return d.failCheck("new epoch", "the restored store has epoch %s, but the restore reported %s", in.Epoch, d.restored.To)
	}
	d.passCheck("new epoch", "%s, replacing %s", in.Epoch, d.report.Info.Epoch)
	return nil
}
