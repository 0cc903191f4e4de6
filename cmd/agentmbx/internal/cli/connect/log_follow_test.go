package connect

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
)

// logStub serves a log two entries at a time, as a relay does with large entries.
type logStub struct {
	admin.API
	entries []admin.LogEntry // oldest first
}

func (l *logStub) Log(_ context.Context, f admin.LogFilter) (page []admin.LogEntry, _ error) {
	for _, e := range slices.Backward(l.entries) {
		oldEnough := f.Before == 0 || e.ID < f.Before
		if oldEnough && e.ID > f.After && !e.At.Before(f.Since) && len(page) < min(2, f.Limit) {
			page = append(page, e)
		}
	}
	return page, nil
}

func TestLogTail(t *testing.T) {
	log := &logStub{}
	tail := logTail{svc: log, filter: admin.LogFilter{Limit: 3}}
	for _, step := range []struct {
		name    string
		firstID int64
		times   []int64 // of the whole log
		want    []int64
	}{
		{"the last entries first", 1, []int64{1, 2, 3, 4}, []int64{2, 3, 4}},
		{"nothing new", 1, []int64{1, 2, 3, 4}, nil},
		{"more than the limit, some after the clock went back", 1, []int64{1, 2, 3, 4, 5, 2, 3, 6, 7}, []int64{5, 2, 3, 6, 7}},
		{"renumbered by a restore", 100, []int64{1, 2, 2, 3, 3, 4, 5, 6, 7, 8}, []int64{8}},
		{"restored from an old backup alone", 1, []int64{1, 2, 9}, []int64{9}},
	} {
		log.entries = nil
		for i, at := range step.times {
			log.entries = append(log.entries, admin.LogEntry{ID: step.firstID + int64(i), At: time.Unix(at, 0), Op: "hold"})
		}
		entries, err := tail.nextEntries(t.Context())
		var got []int64
		for _, e := range entries {
			got = append(got, e.At.Unix())
		}
		if err != nil || !slices.Equal(got, step.want) {
			t.Errorf("%s: got %v, %v; want %v", step.name, got, err, step.want)
		}
	}
}
