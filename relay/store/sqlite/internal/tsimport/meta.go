package tsimport

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// tsMeta is the metadata of a TypeScript relay's store.
type tsMeta struct {
	key        wire.PublicKey
	epoch      string
	heartbeat  time.Time            // zero if absent
	expiryFrom time.Time            // zero if absent
	paths      map[string]time.Time // restored through MBX_RELAY_RESTORE_FROM, and when
	unknown    []string
}

func (f *tsStore) readMeta(ctx context.Context) (m tsMeta, err error) {
	err = f.eachRow(ctx, "meta", func(r *tsRow) error {
		switch k := r.textColumn("k"); k {
		case "schema_version":
		case "relay_pubkey":
			m.key = r.keyColumn("v")
		case "epoch":
			m.epoch = r.labelColumn("v")
		case "heartbeat":
			m.heartbeat = r.millisOrTime("v")
		case "expiry_from":
			m.expiryFrom = r.millisOrTime("v")
		case "restored_paths":
			m.paths = r.pathsColumn("v")
		default:
			m.unknown = append(m.unknown, fmt.Sprintf("key %.60q of table meta", k))
		}
		return r.err
	})
	switch {
	case err == nil && m.key.IsZero():
		err = fmt.Errorf("%s: %w: table meta has no relay_pubkey", f.path, store.ErrNotImportable)
	case err == nil && m.epoch == "":
		err = fmt.Errorf("%s: %w: table meta has no epoch", f.path, store.ErrNotImportable)
	}
	return m, err
}

// millisOrTime reads a time in Unix milliseconds or ISO format.
func (r *tsRow) millisOrTime(column string) time.Time {
	s, isText := r.columnValue(column).(string)
	if !isText {
		return time.UnixMilli(r.intColumn(column, 1)).UTC()
	}
	if n, err := strconv.ParseInt(s, 10, 64); err == nil {
		if n < 1 || n > 1<<53-1 {
			_ = r.reject(column, "out of range")
			return time.Time{}
		}
		return time.UnixMilli(n).UTC()
	}
	return r.timeColumn(column)
}

// pathsColumn reads the paths that MBX_RELAY_RESTORE_FROM restored, with their times.
func (r *tsRow) pathsColumn(column string) map[string]time.Time {
	b := r.jsonColumn(column)
	var texts map[string]string
	if r.err == nil && json.Unmarshal(b, &texts) != nil {
		_ = r.reject(column, "expected a JSON object of paths and times")
	}
	paths := map[string]time.Time{}
	for path, text := range texts {
		at, err := wire.ParseTime(text)
		if err != nil || at.UnixMilli() <= 0 {
			_ = r.reject(column, "expected a JSON object of paths and times")
			return nil
		}
		paths[path] = at.Truncate(time.Millisecond)
	}
	return paths
}

// listWarnings returns the problems that do not stop the import.
func (m tsMeta) listWarnings(f *tsStore) (list []string) {
	skipped := append(f.unknownObjects(), m.unknown...)
	slices.Sort(skipped)
	for _, what := range skipped[:min(len(skipped), 20)] {
		list = append(list, what+" is unknown and was not imported")
	}
	if more := len(skipped) - 20; more > 0 {
		list = append(list, display.PluralOf(more, "more unknown table, column or key was", "more unknown tables, columns or keys were")+" not imported")
	}
	return list
}
