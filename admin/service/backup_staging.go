package service

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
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
	// Writer is a digest of state.OffsiteWriter. It ends the record once the store writes to the bucket.
	Writer string `json:"writer"`
}

// listMonitors returns the marks for the bucket, or nil if this process does not know them.
func (l *Local) listMonitors() []string {
	if l.o.Process == nil {
		return nil
	}
	return marksOrNone(l.o.Process.Monitors())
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
// is not a rehearsal. monitors is as in Process.Monitors. The first call must precede
// [Local.Started]. With an error, the result rests on what could be read, and is safe to use.
func (l *Local) IsStagingCopy(ctx context.Context, bucket *offsite.Folder, monitors []string) (bool, error) {
	writer, place, err := l.backups.LoadWriter(ctx)
	if err != nil {
		return false, err
	}
	if offsite.WriterPlaceIn(writer) == place && !offsite.ConflictIn(writer).Copy { // this is production itself
		return false, nil
	}
	record := stagingRecord{marksOrNone(monitors), fmt.Sprintf("%x", sha256.Sum256(writer))}
	staging, err := store.View(ctx, l.o.Store, func(r store.Reader) (bool, error) {
		saved, err := store.StateJSON[stagingRecord](r, state.StagingCopy)
		return saved.Writer == record.Writer && sharesMark(saved.Monitors, record.Monitors), err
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
	err = l.o.Store.Update(ctx, func(tx store.Tx) error { return store.SetStateJSON(tx, state.StagingCopy, record) })
	return staging, errors.Join(listErr, err)
}
