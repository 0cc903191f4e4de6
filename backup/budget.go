package backup

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// Free disk space goes first to the newest good backup, then to mail, then to drilling
// or restoring that backup, and last to older backups.

// journalAllowance is for the journal of a restore and the write-ahead log of a drill.
const journalAllowance = 4 << 20

// sortSpace estimates the temporary files that checking a store with these rows needs.
// Smaller sorts than SQLite's cache stay in memory.
func sortSpace(rows map[string]int64) int64 {
	const dedupBytes, itemBytes, cache = 170, 100, 4 << 20
	n := rows["dedup"]*dedupBytes + (rows["items"]+rows["quarantine"])*itemBytes
	if n < cache {
		return 0
	}
	return n
}

// restoreSpace is the free space required to restore a backup of size bytes.
func restoreSpace(size int64) int64 { return size + journalAllowance }

// DrillSpace is the free space required to drill a backup of size bytes without mail
// being refused meanwhile. disk is the size of the device, 0 if unknown.
func DrillSpace(size, disk int64) int64 { return restoreSpace(size) + reservedSpace(disk) }

// MailSpace is the free space below which old backups on the store's device are
// removed: twice the level at which mail is refused.
func MailSpace(disk int64) int64 { return 2 * reservedSpace(disk) }

// spaceDeficit is the number of bytes that the folder's device lacks, and is negative if
// space is left over. Old backups are removed to reach goal, but only if need can be
// reached.
type spaceDeficit struct{ need, goal int64 }

// drillDeficit returns the space that the folder's device lacks to drill a backup of size
// bytes. The sort bytes are only a goal, because a sort may find space on another device.
func (f *Folder) drillDeficit(size, sort int64) (spaceDeficit, error) {
	free, disk, err := f.freeSpace(f.Dir)
	need := DrillSpace(size, disk)
	switch {
	case err != nil:
		return spaceDeficit{}, err
	case sameDevice(f.Dir, f.StoreDir):
		return spaceDeficit{need - free, restoreSpace(size) + sort + MailSpace(disk) - free}, nil
	case f.storeDeviceFits(size): // drills run there
		need = reservedSpace(disk)
	}
	if f.storeDeviceFits(size + sort) {
		sort = 0
	}
	return spaceDeficit{need - free, need + sort - free}, nil
}

// storeDeviceFits reports whether the store's device has space to drill a backup of size bytes.
func (f *Folder) storeDeviceFits(size int64) bool {
	free, disk, err := f.freeSpace(f.StoreDir)
	return err == nil && free >= restoreSpace(size)+MailSpace(disk)
}

// FreeForDrill removes old backups if that frees enough space to drill the newest good
// one. If that backup is encrypted and haveIdentity is false, it also allows for the
// copy from [Folder.Fresh].
func (f *Folder) FreeForDrill(ctx context.Context, haveIdentity bool) ([]Decision, error) {
	list, err := f.List(ctx)
	good := countedBackups(list)
	if err != nil || len(good) == 0 {
		return nil, err
	}
	size := good[0].size
	if good[0].Receipt.Encrypted && !haveIdentity {
		size *= 2
	}
	d, err := f.drillDeficit(size, good[0].Receipt.SortBytes)
	if err != nil {
		return nil, err
	}
	return f.evictBackups(ctx, d, reasonDrillSpace)
}

// FreeForMail removes old backups from the store's device until MailSpace is free, if
// that lets mail be accepted. reusable is the free space inside the store.
func (f *Folder) FreeForMail(ctx context.Context, reusable int64) ([]Decision, error) {
	if !sameDevice(f.Dir, f.StoreDir) {
		return nil, nil
	}
	free, disk, err := f.freeSpace(f.Dir)
	if err != nil {
		return nil, err
	}
	return f.evictBackups(ctx, spaceDeficit{reservedSpace(disk) - free - reusable, MailSpace(disk) - free - reusable}, "its space is needed for mail")
}

const reasonDrillSpace = "its space is needed to drill or restore the newest backup"

// evictBackups removes the backups that pickForEviction selects, after it has checked the
// hash of the newest good one.
func (f *Folder) evictBackups(ctx context.Context, d spaceDeficit, why string) (done []Decision, err error) {
	list, err := f.List(ctx)
	if err != nil || len(pickForEviction(list, d)) == 0 {
		return nil, err
	}
	if list, err = f.checkNewest(ctx, list, true); err != nil {
		return nil, err
	}
	for _, e := range pickForEviction(list, d) {
		if err := f.removeBackup(e); err != nil {
			return done, fmt.Errorf("remove %s: %w", e.Path, err)
		}
		f.logger().Warn("backup removed early to free disk space", "file", e.Path, "bytes", e.size, "why", why)
		done = append(done, Decision{Path: e.Path, N: e.Receipt.N, Remove: true, Why: why})
	}
	return done, nil
}

// pickForEviction selects the backups to remove for d, starting with failed ones and then
// the oldest. It never selects the newest good one, and selects nothing if there is no
// good one.
func pickForEviction(list []Entry, d spaceDeficit) (picked []Entry) {
	good := countedBackups(list)
	if len(good) == 0 {
		return nil
	}
	order := good[1:]
	for _, e := range list {
		if e.isFailed() {
			order = append(order, e)
		}
	}
	var freed int64
	for i := len(order) - 1; i >= 0 && freed < d.goal; i-- {
		picked = append(picked, order[i])
		freed += order[i].size
	}
	if freed < d.need {
		return nil
	}
	return picked
}

// Shortfall says how far disk space falls short of the retention setting. It is zero
// if space is sufficient.
type Shortfall struct {
	Fit, Keep int // only Fit of Keep backups fit
	// Missing is the number of bytes lacking to drill or restore the newest good
	// backup, even with all older ones removed.
	Missing int64
}

// Shortfall compares the backups in list with the free space. A folder that is still
// filling up and has lost no backup has no shortfall yet.
func (f *Folder) Shortfall(list []Entry) (s Shortfall) {
	good := countedBackups(list)
	if len(good) == 0 {
		return s
	}
	newest := good[0]
	d, err := f.drillDeficit(newest.size, newest.Receipt.SortBytes)
	if err != nil {
		return s
	}
	s.Missing = d.need
	for _, e := range list {
		if e.isFailed() {
			d.goal -= e.size
		}
		if e.isFailed() || e.isCounted() && e.Path != newest.Path {
			s.Missing -= e.size
		}
	}
	if free, _, err := f.freeSpace(f.StoreDir); err == nil && !sameDevice(f.Dir, f.StoreDir) {
		s.Missing = max(s.Missing, restoreSpace(newest.size)-free)
	}
	s.Missing = max(s.Missing, 0)

	// Old backups will be replaced by ones of the newest one's size.
	usable := -d.goal
	for _, e := range good {
		usable += e.size
	}
	fit, have := max(usable/newest.size, 1), int64(len(good))
	if fit < int64(f.Keep) && (fit <= have || newest.Receipt.N > have) {
		s.Fit, s.Keep = int(fit), f.Keep
	}
	return s
}

// Scratch returns the folder in which to decrypt or drill a backup of size bytes. It
// prefers the store's device to a separate backup folder: a restore would go there, and
// a share may hang or lack file locks. SweepPartials covers both.
func (f *Folder) Scratch(size int64) string {
	hasStore, _ := sqlite.Exists(f.StoreDir)
	hasStore = hasStore && isWritable(f.StoreDir)
	if hasStore && f.storeDeviceFits(size) && !f.insideStore() {
		return f.StoreDir
	}
	dir, _ := safefile.Within(5*time.Second, func() (string, error) {
		if f.Check() != nil || !isWritable(f.Dir) || hasStore && f.storeDeviceFits(size) && !sameDevice(f.Dir, f.StoreDir) {
			return "", nil
		}
		return f.Dir, nil
	})
	switch {
	case dir != "":
		return dir
	case hasStore:
		return f.StoreDir
	}
	// A new volume has no store yet, and may not have its folder either.
	return tempDir(f.StoreDir, filepath.Dir(f.StoreDir))
}

// tempDir returns the first writable one of the system's temporary folder, others and
// the remaining [safefile.TempDirs].
func tempDir(others ...string) string {
	for _, dir := range slices.Concat([]string{os.TempDir()}, others, safefile.TempDirs()) {
		if abs, err := filepath.Abs(dir); dir != "" && err == nil && isWritable(abs) {
			return abs
		}
	}
	return os.TempDir()
}

func isWritable(dir string) bool { return unix.Access(dir+"/.", unix.W_OK|unix.X_OK) == nil }

// InStore returns a copy of f that keeps its temporary files in the store's folder.
func (f *Folder) InStore() *Folder {
	in := *f
	in.Dir = f.StoreDir
	return &in
}
