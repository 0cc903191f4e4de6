package admin

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
)

const (
	// noMonitors is the mark of a relay that has no monitors.
	noMonitors = "none"
	// monitorsTimeout limits how long a failing bucket delays IsStagingCopy.
	monitorsTimeout = 10 * time.Second
)

// stagingRecord remembers a staging copy's own monitors, for when the bucket does not show
// production's. Its JSON is a stored format.
type stagingRecord struct {
	Monitors []string `json:"monitors"`
	// Writer is a digest of offsite.StateName. It ends the record once the store writes to the bucket.
	Writer string `json:"writer"`
}

// listMonitors returns the marks for the bucket, or nil if this process does not know them.
func (l *Local) listMonitors() []string {
	if l.o.Monitors == nil {
		return nil
	}
	return marksOrNone(l.o.Monitors())
}

func marksOrNone(marks []string) []string {
	if len(marks) == 0 {
		return []string{noMonitors}
	}
	return marks
}

func sharesMark(a, b []string) bool {
	return slices.ContainsFunc(a, func(mark string) bool { return slices.Contains(b, mark) })
}

// IsStagingCopy reports whether a relay that only reads bucket has monitors of its own, and so
// is not a rehearsal. monitors is as in Options.Monitors. The first call must precede
// [Local.Started]. With an error, the result rests on what could be read, and is safe to use.
func (l *Local) IsStagingCopy(ctx context.Context, bucket *offsite.Folder, monitors []string) (bool, error) {
	state, place, err := l.backups.LoadWriter(ctx)
	if err != nil {
		return false, err
	}
	writerPlace, writerSince := offsite.WriterIn(state)
	wroteHere := writerPlace == place
	if wroteHere && !offsite.ConflictIn(state).Copy { // this is production itself
		return false, nil
	}
	record := stagingRecord{marksOrNone(monitors), fmt.Sprintf("%x", sha256.Sum256(state))}
	staging, err := storeio.View(ctx, l.store, func(r store.Reader) (bool, error) {
		saved, err := storeio.StateJSON[stagingRecord](r, store.StateStagingCopy)
		if err != nil || saved.Writer == record.Writer {
			return sharesMark(saved.Monitors, record.Monitors), err
		}
		return l.wasReportingCopy(r, writerSince, wroteHere)
	})
	if err != nil {
		return false, err
	}
	listing, cancel := context.WithTimeout(ctx, monitorsTimeout)
	defer cancel()
	production, complete, listErr := bucket.Monitors(listing)
	switch {
	case sharesMark(production, monitors):
		staging, record.Monitors = false, nil
	case complete && len(monitors) > 0:
		staging = true
	case !staging:
		return false, listErr
	}
	err = l.store.Update(ctx, func(tx store.Tx) error { return storeio.SetStateJSON(tx, store.StateStagingCopy, record) })
	return staging, errors.Join(listErr, err)
}

// wasReportingCopy reports whether 0.8.0, in which a read-only relay used its monitors, was the
// last to serve this copy. The starts in the log may be production's, so it requires evidence
// that the last one came after the copy was made. writerSince is from offsite.WriterIn, and
// wroteHere is set if the copy wrote to the bucket before it became read-only.
func (l *Local) wasReportingCopy(r store.Reader, writerSince time.Time, wroteHere bool) (bool, error) {
	starts, err := r.Log("start", 0, store.LogKeep) // newest first
	if err != nil || len(starts) == 0 {
		return false, err
	}
	var last, production processLogEntry
	if err := json.Unmarshal(starts[0].Receipt, &last); err != nil || !strings.HasPrefix(last.Version, "0.8.") {
		return false, err
	}
	restores, err := readLogEntries[backup.RestoreReceipt](r, "restore")
	if err != nil {
		return false, err
	}
	for _, restore := range restores {
		if restore.At.After(starts[0].At) {
			return false, nil
		}
		if restore.From == "" && restore.At.After(writerSince) { // a recovery would have become a new writer
			return true, nil
		}
	}
	if wroteHere {
		return true, nil
	}
	// A snapshot or a dump has no restore, but has started under another name than its writer.
	for _, start := range starts {
		if !start.At.After(writerSince) {
			err := json.Unmarshal(start.Receipt, &production)
			return last.Replica == l.o.ReplicaName && last.Replica != production.Replica, err
		}
	}
	return false, nil
}
