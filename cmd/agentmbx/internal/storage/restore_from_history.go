package storage

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"strconv"
	"time"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// historyFile, in the store's folder, has a restoreHistory.
const historyFile = "restore-from.json"

// usedValues says when each value of MBX_RELAY_RESTORE_FROM was used.
type usedValues map[string]time.Time

// spellings returns the keys of value in usedValues. Up to 0.9.0, a name was a relative path.
func spellings(value string) []string {
	if path, err := filepath.Abs(value); err == nil && !offsite.IsURL(value) {
		return []string{value, path}
	}
	return []string{value}
}

// find returns when value was used.
func (u usedValues) find(value string) (time.Time, bool) {
	for _, key := range spellings(value) {
		if at, ok := u[key]; ok {
			return at, true
		}
	}
	return time.Time{}, false
}

func (u usedValues) has(value string) bool {
	_, ok := u.find(value)
	return ok
}

// add reports whether it changed u.
func (u usedValues) add(value string) (changed bool) {
	at, ok := u.find(value)
	if !ok {
		at = store.Time(time.Now())
	}
	for _, key := range spellings(value) {
		if _, ok := u[key]; !ok {
			u[key], changed = at, true
		}
	}
	return changed
}

// nextSetting returns an unused setting that restores source.
func (u usedValues) nextSetting(source string) string {
	value := source
	for n := 2; u.has(value); n++ {
		value = source + "@" + strconv.Itoa(n)
	}
	return "MBX_RELAY_RESTORE_FROM=" + value
}

// readUsedValues returns the record in a store or a backup.
func readUsedValues(r store.Reader) (usedValues, error) {
	used := usedValues{}
	value, err := store.State(r, state.RestoredPaths)
	if err != nil || value == nil {
		return used, err
	}
	var stored usedValues
	err = json.Unmarshal(value, &stored)
	maps.Copy(used, stored)
	return used, err
}

// recordUsedValue adds MBX_RELAY_RESTORE_FROM to the record of a store that is about to be
// served, and so to its backups. From then on, the value would take the store back in time.
func recordUsedValue(ctx context.Context, s config.Settings, st service.Store) error {
	if s.RestoreFrom == "" {
		return nil
	}
	if used, err := store.View(ctx, st, readUsedValues); err != nil || !used.add(s.RestoreFrom) {
		return err
	}
	return st.Update(ctx, func(tx store.Tx) error {
		used, err := readUsedValues(tx)
		if err != nil {
			return err
		}
		used.add(s.RestoreFrom)
		return store.SetStateJSON(tx, state.RestoredPaths, used)
	})
}

// restoreHistory is kept outside an SQLite store, where damage cannot hide it. It is a stored format.
type restoreHistory struct {
	Used     usedValues        `json:"used"`
	Failures map[string]string `json:"failures,omitempty"` // why a used value restored nothing
	Force    int               `json:"force,omitempty"`    // the used MBX_RELAY_RESTORE_FORCE, while that is set
}

// loadHistory returns a usable history, even with an error.
func loadHistory(s config.Settings) (restoreHistory, error) {
	h := restoreHistory{Used: usedValues{}, Failures: map[string]string{}}
	if Locate(s).Shared() {
		return h, nil
	}
	path := filepath.Join(s.StoreDir, historyFile)
	data, err := safefile.Read(path, 1<<20)
	if isMissing(err) {
		return h, nil
	}
	var stored restoreHistory
	if err == nil {
		err = json.Unmarshal(data, &stored)
	}
	if err != nil {
		h.Force = s.RestoreForce // it may be left over
		return h, fmt.Errorf("read %s: %w", path, err)
	}
	maps.Copy(h.Used, stored.Used)
	maps.Copy(h.Failures, stored.Failures)
	h.Force = stored.Force
	return h, nil
}

func (h restoreHistory) save(s config.Settings) error {
	if Locate(s).Shared() {
		return nil
	}
	data, err := json.Marshal(h)
	if err != nil {
		return err
	}
	tmp, err := safefile.CreateTemp(s.StoreDir, ".restore-from-*.partial")
	if err != nil {
		return err
	}
	return safefile.WriteVia(tmp, filepath.Join(s.StoreDir, historyFile), data, true)
}

// markUsed saves that the current values of both variables are used up.
func (h *restoreHistory) markUsed(s config.Settings) error {
	h.Used.add(s.RestoreFrom)
	h.Force = s.RestoreForce
	return h.save(s)
}

// allowsForce reports whether MBX_RELAY_RESTORE_FORCE is set, and is not left over.
func (h restoreHistory) allowsForce(s config.Settings) bool {
	return s.RestoreForce != 0 && s.RestoreForce != h.Force
}

// forceSetting returns the setting that forces the next restore.
func (h restoreHistory) forceSetting() string {
	return "MBX_RELAY_RESTORE_FORCE=" + strconv.Itoa(h.Force+1)
}

// RestoreFromProblem returns why the relay serves without the restore that MBX_RELAY_RESTORE_FROM
// asks for, or "".
func RestoreFromProblem(s config.Settings) string {
	h, _ := loadHistory(s) // Open has logged the error
	return h.Failures[s.RestoreFrom]
}
