package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const (
	// maxFolderWait limits the wait for another run, and for a share that hangs. It is under an
	// hour, so that the runs of an hourly job do not pile up in silence.
	maxFolderWait = 30 * time.Minute
	// maxClockDifference is how far a relay's clock may be from this machine's without a warning.
	maxClockDifference = time.Hour
)

// findRecent returns the newest good copy that matches and is recent enough, or nil.
func (f *copyFolder) findRecent(ctx context.Context, matches func(backup.Manifest) bool) (*backup.Entry, error) {
	recent, err := safefile.Within(maxFolderWait, func() (*backup.Entry, error) {
		return backup.FindRecentCopy(ctx, &backup.Folder{Dir: f.dir}, f.maxAge, matches)
	})
	if errors.Is(err, safefile.ErrNotResponding) {
		err = fmt.Errorf("the folder %s %w", f.dir, err)
	}
	return recent, err
}

// findRecentDownload is findRecent for the downloads from source. It needs no network.
func (f *copyFolder) findRecentDownload(ctx context.Context, source string) (*backup.Entry, error) {
	if source == "" {
		return nil, nil
	}
	return f.findRecent(ctx, func(m backup.Manifest) bool { return m.DownloadedFrom == source })
}

// findRecentOfStore is findRecent for the copies of the store that svc serves.
func (f *copyFolder) findRecentOfStore(ctx context.Context, svc admin.API) (*backup.Entry, error) {
	current, err := identifyStore(ctx, svc)
	if err != nil {
		return nil, err
	}
	return f.findRecent(ctx, current.SharesStore)
}

// downloadSource returns the value of [backup.Manifest.DownloadedFrom] for a target, or "" for a local
// one. It includes the context, because tunnels to different relays may have one URL.
func downloadSource(target *connect.Target) (string, error) {
	if !target.Remote() {
		return "", nil
	}
	location, err := target.Location()
	if name := target.Context(); name != "" {
		location = name + " (" + location + ")"
	}
	return location, err
}

// lock waits for any other run on this machine that uses the folder with --if-older-than. It locks
// the folder itself, so a killed run leaves nothing behind. A second backup is better than none, so
// it goes on without the lock if the file system has none, or if the other run may have hung.
func (f *copyFolder) lock(ctx context.Context, e cmdutil.Streams) (unlock func() error, err error) {
	dir, err := os.Open(f.dir)
	if err != nil {
		return nil, fmt.Errorf("check the destination folder: %w", err)
	}
	limit := min(f.maxAge, maxFolderWait)
	for waited := time.Duration(0); ; waited += connect.PollInterval {
		switch err := unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); {
		case err == nil:
			return dir.Close, nil
		case !errors.Is(err, unix.EWOULDBLOCK):
			fmt.Fprintf(e.Err, "note: the folder cannot be locked, so overlapping runs each take a backup: %v\n", err)
			return dir.Close, nil
		case waited >= limit:
			cmdutil.WarnEvenIfQuiet(e, fmt.Sprintf("another backup into %s has not ended after %s, so this one goes ahead: end that process if it has hung", f.dir, display.Duration(limit)))
			return dir.Close, nil
		case waited == 0:
			fmt.Fprintln(e.Err, "waiting for another backup into this folder")
		}
		if backoff.Sleep(ctx, connect.PollInterval) != nil {
			return nil, errors.Join(errors.New("interrupted: no backup was taken"), dir.Close())
		}
	}
}

// warnOfClocks warns if the date of a backup that was requested at start is so wrong that
// --if-older-than cannot work. --keep would then cover hours instead of days.
func (f *copyFolder) warnOfClocks(e cmdutil.Streams, m backup.Manifest, start time.Time) {
	isWrong := start.Sub(m.At) > maxClockDifference || time.Until(m.At) > backup.MaxClockLead
	if f.maxAge > 0 && isWrong {
		cmdutil.WarnEvenIfQuiet(e, fmt.Sprintf("the new backup is dated %s, so --if-older-than misjudges its age: correct the clock of the relay or of this machine", display.Time(m.At)))
	}
}

// skippedBackup is the result of a command that has found a recent copy.
type skippedBackup struct {
	backup.Manifest
	Skipped bool `json:"skipped"`
}

func reportRecent(recent backup.Entry, dryRun bool) *cmdutil.Result {
	why := fmt.Sprintf("%s is only %s old", recent.Path, display.Age(max(recent.Age, 0)))
	if dryRun {
		plan := admin.Plan{DryRun: true, Effect: "take no backup, because " + why}
		return cmdutil.Lines(plan, "would "+plan.Effect)
	}
	recent.Receipt.File = recent.Path
	return cmdutil.Lines(skippedBackup{recent.Receipt, true}, "no backup is needed: "+why)
}
