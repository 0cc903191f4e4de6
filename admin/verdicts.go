package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
)

// failedProblems reports the backups that have failed a verification or a drill since
// the newest good one was taken.
func failedProblems(list []backup.Entry) (problems []string) {
	good := newest(list)
	for _, e := range list {
		if !e.FailedAt.IsZero() && (good == nil || !good.Receipt.At.After(e.FailedAt)) {
			problems = append(problems, fmt.Sprintf("the backup %s failed a verification or drill; check it again with agentmbx relay verify, or run: agentmbx relay backup", filepath.Base(e.Path)))
		}
	}
	return problems
}

// verdictsState is the row in which earlier versions kept failed backups, by file name.
const verdictsState = "bad-backups"

// verdict is one entry of that row, in its released format.
type verdict struct {
	SHA256 string    `json:"sha256"`
	At     time.Time `json:"at"`
	Fault  string    `json:"fault"`
}

// moveVerdicts moves the failures of the backups in list from that row to the folder.
func (l *Local) moveVerdicts(ctx context.Context, list []backup.Entry) error {
	var row []byte
	err := l.o.Store.View(ctx, func(r store.Reader) (err error) { row, err = r.State(verdictsState); return err })
	if errors.Is(err, store.ErrNotFound) {
		return nil
	}
	var failures map[string]verdict
	if err != nil || json.Unmarshal(row, &failures) != nil {
		return err
	}
	moved := false
	for _, e := range list {
		if f, ok := failures[filepath.Base(e.Path)]; ok && f.SHA256 == e.Receipt.SHA256 {
			if err := l.o.Backups.RecordFailure(e.Path, backup.Failure(f)); err != nil {
				return err
			}
			moved = true
		}
	}
	if !moved { // this may be a command with another folder
		return nil
	}
	return l.o.Store.Update(ctx, func(tx store.Tx) error { return tx.SetState(verdictsState, nil) })
}
