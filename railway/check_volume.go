package railway

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

func (c *checker) checkVolume() {
	if r := c.Platform.refuseVolume(c.Settings.StoreDir); r != nil {
		c.failWithRefusal("volume", r)
		return
	}
	if r := c.Volume.refuseUnusable(c.Platform.describeVolume()); r != nil {
		c.failWithRefusal("volume", r)
		return
	}
	text := fmt.Sprintf("%s is writable: owner uid %d, mode %s, running as uid %d", c.Platform.describeVolume(), c.Volume.Owner, c.Volume.Mode, c.Volume.Uid)
	if !c.Volume.Mount {
		c.warn("volume", text+"; but nothing is mounted there", "attach a volume to this service, and unset "+EnvVolume+" if you set it yourself")
		return
	}
	c.ok("volume", text)
}

// hasUsableVolume reports whether a volume is attached and accessible.
func (c *checker) hasUsableVolume() bool { return c.Platform.Volume != "" && c.Volume.Err == nil }

func (c *checker) checkFreeSpace() {
	if !c.hasUsableVolume() {
		return
	}
	text := fmt.Sprintf("%d MiB free on %s", c.Volume.Free>>20, c.Platform.Volume)
	fix := "enlarge the volume, or remove old backups; preview that with agentmbx relay backups prune --dry-run" + c.ReplacedNote
	switch least := store.LeastFree(c.Volume.Size); {
	case c.Volume.Free < least:
		c.fail("room", text+", so new mail is rejected", fix)
	case c.Volume.Free < 4*least: // backups will soon run out of space
		c.warn("room", text, fix)
	default:
		c.ok("room", text)
	}
}

func (c *checker) checkStoreDir() {
	volumeDenied := errors.Is(c.Store.InsideErr, fs.ErrPermission) && c.Volume.Write != nil
	if !c.hasUsableVolume() || volumeDenied { // checkVolume reports this
		return
	}
	if r := c.Platform.refuseDir(c.Settings.StoreDir, c.Store.Inside, c.Store.InsideErr, c.Store.Folder, c.Volume); r != nil {
		c.failWithRefusal("store folder", r)
		return
	}
	c.ok("store folder", c.Settings.StoreDir+" is in the volume")
}

func (c *checker) checkStore() {
	// The volume check or the folder check reports a permission error.
	if !c.hasUsableVolume() || !c.Store.Inside || errors.Is(c.Store.ExistsErr, fs.ErrPermission) {
		return
	}
	s := c.Settings
	switch {
	case c.Store.ExistsErr != nil:
		c.fail("store", fmt.Sprintf("cannot check whether a store exists: %v", withoutPath(c.Store.ExistsErr)), "check the volume's status in Railway, then redeploy")
	case len(c.Store.Closed) > 0 && c.Store.Closed[0].Uid != c.Store.Folder.Uid:
		f := c.Store.Closed[0]
		c.warn("store", fmt.Sprintf("%s (owner uid %d, mode %s) cannot be opened by the relay's user, uid %d", f.Path, f.Owner, f.Mode, f.Uid),
			"redeploy, which corrects the owner, or run "+chownCommand(f.Uid, s.StoreDir))
	case len(c.Store.Closed) > 0:
		c.failWithRefusal("store", c.Store.Closed[0].toRefusal())
	case c.Store.Fault != nil:
		c.fail("store", fmt.Sprintf("the store exists but cannot be opened: %v", c.Store.Fault), `see "The relay does not start" in docs/troubleshoot/README.md`)
	case !c.Store.Exists && c.Store.CutOff:
		c.fail("store", "there is no store, because a restore or import was interrupted", "repeat the restore or import named in the deployment's log")
	case !c.Store.Exists && s.RestoreFrom == "" && !s.RestoreIfEmpty && !s.Init:
		c.failWithRefusal("store", Start{StoreDir: s.StoreDir}.refuseEmpty(c.Store.Folder))
	default:
		c.reportStoreState("volume")
	}
}

// reportStoreState reports a store that exists, or that the next start puts into the place.
func (c *checker) reportStoreState(place string) {
	switch s := c.Settings; {
	case c.Store.Exists && s.Init:
		c.warn("store", "the store exists, but MBX_RELAY_INIT would let the relay start empty after losing its "+place, "unset MBX_RELAY_INIT, then redeploy")
	case c.Store.Exists:
		c.ok("store", "the store exists")
	case s.RestoreFrom != "":
		c.ok("store", "there is no store yet: the next start restores MBX_RELAY_RESTORE_FROM")
	case s.RestoreIfEmpty:
		c.ok("store", "there is no store yet: the next start restores the newest backup in "+s.BackupURL)
	default:
		c.ok("store", "there is no store yet: the next start creates one, because MBX_RELAY_INIT is set")
	}
}

func (c *checker) checkKey() {
	k := c.Key
	const keep = "keep a copy outside Railway; replacing a lost key requires MBX_RELAY_REKEY_FROM"
	mayHaveStore := c.Store.Exists || c.Store.isUnreadable()
	switch {
	case k.EnvBad:
		c.fail("relay key", "MBX_RELAY_KEY is not a relay key", "set it from the key file: railway variable set MBX_RELAY_KEY --stdin < relay.key")
	case k.Env != "" && k.Store != "" && k.Env != k.Store:
		c.fail("relay key", fmt.Sprintf("MBX_RELAY_KEY is %s, but the store's key is %s", k.Env, k.Store), "set MBX_RELAY_KEY to the store's key, or attach the volume that matches this key")
	case k.Env != "" && k.Store != "":
		c.ok("relay key", fmt.Sprintf("MBX_RELAY_KEY matches the store: %s", k.Env))
	case k.Env != "" && mayHaveStore:
		c.ok("relay key", fmt.Sprintf("MBX_RELAY_KEY is %s", k.Env))
	case k.Env != "":
		c.ok("relay key", fmt.Sprintf("MBX_RELAY_KEY is %s; there is no store yet", k.Env))
	case c.Store.isUnreadable():
		return // relay.key is in the store's folder, which cannot be read
	case k.FileBad != nil:
		c.fail("relay key", fmt.Sprintf("relay.key cannot be used: %v", k.FileBad), "restore relay.key from your copy, or set MBX_RELAY_KEY")
	case k.File != "" && k.Store != "" && k.File != k.Store:
		c.fail("relay key", fmt.Sprintf("relay.key is %s, but the store's key is %s", k.File, k.Store), "restore the store's relay.key, or set MBX_RELAY_KEY to that key")
	case k.File != "":
		c.warn("relay key", fmt.Sprintf("%s is stored in relay.key on the volume, and would be lost with the volume", k.File), "set MBX_RELAY_KEY to the file's contents, and "+keep)
	case c.Store.Exists:
		c.fail("relay key", "the store exists but its key is missing, so the relay cannot start", "set MBX_RELAY_KEY, or restore relay.key")
	case c.Settings.RestoreFrom != "":
		c.fail("relay key", "MBX_RELAY_KEY is not set; a restore requires the relay's key, which backups do not contain", "set MBX_RELAY_KEY to that key, or copy its relay.key to "+c.Settings.StoreDir)
	default:
		c.warn("relay key", "MBX_RELAY_KEY is not set: the first start generates relay.key on the volume", "set MBX_RELAY_KEY to the output of agentmbx relay keygen, and "+keep)
	}
}

func (c *checker) checkBackupDir() {
	if !c.hasUsableVolume() || c.Store.isUnreadable() || errors.Is(c.Store.BackupsErr, fs.ErrPermission) {
		return
	}
	if err := c.Store.BackupsErr; err != nil {
		c.fail("backups", fmt.Sprintf("%s cannot be resolved: %v", c.Settings.BackupDir, err), "set MBX_BACKUP_DIR to a folder in "+c.Platform.Volume+", or unset it")
		return
	}
	if list := c.Store.BackupsClosed; len(list) > 0 {
		c.fail("backups", fmt.Sprintf("%s (owner uid %d, mode %s) cannot be written by uid %d, so backups fail", list[0].Path, list[0].Owner, list[0].Mode, list[0].Uid), "run "+chownCommand(list[0].Uid, list[0].Path))
		return
	}
	if c.Settings.BackupURL != "" {
		c.checkBucket("volume")
		return
	}
	if !c.Store.Backups {
		c.warn("backups", fmt.Sprintf("%s is not on the volume, so the next deploy deletes the backups", c.Settings.BackupDir), "set MBX_BACKUP_DIR to a folder in "+c.Platform.Volume+", or unset it")
		return
	}
	c.ok("backups", c.Settings.BackupDir+" is on the volume and would be lost with it; to use a bucket, see agentmbx railway vars --bucket NAME")
}

// checkBucket reports whether the relay recovers from the bucket after losing the place of its store.
func (c *checker) checkBucket(place string) {
	switch s := c.Settings; {
	case len(s.Recovery) > 0:
		c.warn("backups", strings.Join(s.Recovery, "; "), "set the variables that agentmbx railway vars --bucket NAME prints")
	case !s.RestoreIfEmpty:
		c.warn("backups", "backups go to "+s.BackupURL+", but an empty "+place+" is not restored from it", "set MBX_RELAY_RESTORE_IF_EMPTY=true")
	default:
		c.ok("backups", "backups go to "+s.BackupURL+", and an empty "+place+" is restored from it")
	}
}

// The ages at which a daily backup and a weekly drill are overdue.
const (
	maxBackupAge = 26 * time.Hour
	maxDrillAge  = 8 * 24 * time.Hour
)

func (c *checker) checkBackupAge() {
	c.checkAge("backup", c.Backup, maxBackupAge, "agentmbx relay backup", "MBX_BACKUP_SCHEDULE")
}

func (c *checker) checkDrillAge() {
	c.checkAge("drill", c.Drill, maxDrillAge, "agentmbx relay drill", "MBX_DRILL_SCHEDULE")
}

func (c *checker) checkAge(what string, a AgeFacts, late time.Duration, command, schedule string) {
	if !c.Store.Exists || !a.Known {
		return
	}
	text := "none yet"
	age := c.Now.Sub(a.Last)
	if !a.Last.IsZero() {
		text = "last succeeded less than a minute ago"
		if age >= time.Minute {
			text = fmt.Sprintf("last succeeded %s ago", display.Approx(age))
		}
	}
	switch {
	case a.Failed != "":
		c.fail(what, fmt.Sprintf("%s, and the last attempt failed: %s", text, a.Failed), "fix the cause, then run: "+command)
	case !a.Last.IsZero() && age < -time.Minute:
		c.warn(what, "the last success has a future timestamp, so the clock is or was wrong", "check the clock, then run: "+command)
	case a.Last.IsZero() || age > late:
		fix := "run: " + command
		if a.Off {
			fix = "none is scheduled: unset " + schedule + ", or run: " + command
		}
		c.warn(what, text, fix)
	case a.Off:
		c.warn(what, text+", and none is scheduled", "unset "+schedule)
	default:
		c.ok(what, text)
	}
}

// failWithRefusal adds a failure for a condition that would prevent a start.
func (c *checker) failWithRefusal(name string, r *Refusal) { c.fail(name, r.What, r.Fix) }
