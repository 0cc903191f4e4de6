package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/host"
)

// commandTimeout ends a command of the demo that hangs.
const commandTimeout = time.Minute

// takeBackup backs up the running relay while a message is queued, then sends more mail
// that is not in the backup.
func (d *demo) takeBackup(ctx context.Context) error {
	// Wait for acks, so that the backup does not include items that were just pulled.
	if err := d.waitFor(ctx, deliveryTimeout, "the relay's queues to empty", func() (bool, error) {
		c, err := api.Dial(ctx, d.relay.dir)
		if err != nil {
			return false, err
		}
		s, err := c.Status(ctx)
		return s.Totals.Items == 0, err
	}); err != nil {
		return err
	}
	if err := d.work.stop(); err != nil {
		return err
	}
	id, err := d.sendAndWait(ctx, d.home, d.work, "a message that is in the backup", "relay-accepted")
	if err != nil {
		return err
	}
	var r backup.Manifest
	if err := d.runCommand(ctx, &r, "relay", "backup", "--store-dir", d.relay.dir, "--json"); err != nil {
		return err
	}
	d.relay.backup = r.File
	d.result.Backups++
	d.printDetail("agentmbx relay backup      taken online and verified; it contains a queued message\n%s", filepath.Base(r.File))
	if r.Items == 0 { // it may also hold receipts that hosts repeat after an outage
		return errors.New("the backup does not contain the queued message")
	}
	if err := d.startDaemon(ctx, d.work); err != nil {
		return err
	}
	if err := d.waitForState(ctx, d.home, id, host.StateDelivered); err != nil {
		return err
	}
	if _, err := d.sendAndWait(ctx, d.work, d.home, "a message delivered after the backup", host.StateDelivered); err != nil {
		return err
	}
	if err := d.work.stop(); err != nil {
		return err
	}
	if _, err := d.sendAndWait(ctx, d.home, d.work, "a message that only the lost store has", "relay-accepted"); err != nil {
		return err
	}
	d.printDetail("After the backup, one more message is delivered and another is queued at the relay.")
	return nil
}

// loseStore kills the relay, deletes its store and restores the backup.
func (d *demo) loseStore(ctx context.Context) error {
	d.relay.kill()
	d.result.RelayKills++
	for _, name := range []string{"relay.db", "relay.db-wal", "relay.db-shm"} {
		if err := os.Remove(filepath.Join(d.relay.dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	d.printDetail("kill -9 of the relay; rm relay.db relay.db-wal relay.db-shm")
	var r restore.Receipt
	if err := d.runCommand(ctx, &r, "relay", "restore", "--store-dir", d.relay.dir, "--json", d.relay.backup); err != nil {
		return err
	}
	d.result.Restores++
	d.printDetail("agentmbx relay restore     starts a new epoch. Senders resend unconfirmed mail.\nReceivers pull from the start and skip the message IDs they already have.")
	if err := d.startRelayProcess(ctx); err != nil {
		return err
	}
	if err := d.startDaemon(ctx, d.work); err != nil {
		return err
	}
	_, err := d.sendMessage(ctx, d.work, d.home, "the first message after the restore")
	return err
}

// runCommand runs this program with args and decodes its JSON output into result.
func (d *demo) runCommand(ctx context.Context, result any, args ...string) error {
	ctx, stop := context.WithTimeout(ctx, commandTimeout)
	defer stop()
	cmd := exec.CommandContext(ctx, d.exe, args...)
	cmd.Dir, cmd.Env = d.dir, d.childEnv()
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 5 * time.Second
	killWithParent(cmd)
	out, err := cmd.Output()
	if err != nil {
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			return fmt.Errorf("agentmbx %s %s: %w: %.300s", args[0], args[1], err, exit.Stderr)
		}
		return err
	}
	return json.Unmarshal(out, result)
}
