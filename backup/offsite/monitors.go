package offsite

import (
	"context"
	"slices"
)

// MonitoredMember is a Member whose marker lists its relay's monitors, so that a read-only copy
// can avoid reporting to them.
type MonitoredMember interface {
	// Monitors returns a mark for each monitor, or nil if this process does not know them.
	// Marks are stored unencrypted.
	Monitors() []string
}

// maxMonitors limits the former monitors in a marker. They stay listed, because the operator's
// saved settings or another replica may still have them.
const maxMonitors = 100

// listMonitors returns what the member's next marker lists, given what its last one did.
func (f *Folder) listMonitors(listed []string) []string {
	member, ok := f.member.(MonitoredMember)
	if !ok {
		return listed
	}
	current := member.Monitors()
	former := slices.DeleteFunc(slices.Clone(listed), func(mark string) bool { return slices.Contains(current, mark) })
	return slices.Concat(current, former[:min(len(former), maxMonitors)])
}

// Monitors returns the marks that the folder's markers list; see [MonitoredMember]. They are
// complete if every relay that may be running has listed its own. Versions before 0.10.0 list none.
func (f *Folder) Monitors(ctx context.Context) (marks []string, complete bool, err error) {
	var s folderScan
	if err := f.scanObjects(ctx, &s); err != nil {
		return nil, false, err
	}
	complete = len(s.writers) > 0 && len(s.skipped) == 0
	for _, w := range s.writers {
		marks = append(marks, w.Monitors...)
	}
	for _, w := range s.headWriters() {
		complete = complete && len(w.Monitors) > 0
	}
	return marks, complete, nil
}

// WriterPlaceIn returns the place from which a store last wrote to a folder, given the Member's state.
// It is "" if the store never wrote.
func WriterPlaceIn(state []byte) string { return parseMembership(state).Place }
