package merge

import (
	"github.com/agentmbx/agentmbx/relay/internal/staterow"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// dropOutdatedState deletes the backup's state rows that a restore must not bring back.
func (m *merger) dropOutdatedState() error {
	isOutdated := func(k staterow.Kind) bool {
		if k.Restore == staterow.Replaced {
			return m.replacedSchema >= 2 // there is a replaced store with a state table
		}
		return k.Restore == staterow.NeverBackup
	}
	return m.tx.Conn.Run("DELETE FROM state WHERE " + staterow.Where(isOutdated))
}

// copyState copies the replaced store's state rows, which are the newer.
func (m *merger) copyState() error {
	isSkipped := func(k staterow.Kind) bool {
		return k.Restore == staterow.Union
	}
	return m.replaced.Conn.Query(func(r tables.Row) error { return m.tx.SetState(r.Text(0), []byte(r.Text(1))) },
		"SELECT name, value FROM state WHERE NOT "+staterow.Where(isSkipped))
}

// mergeRestoredPaths keeps the restored paths of both stores, so that none is restored twice.
func (m *merger) mergeRestoredPaths() error {
	inBackup, err := dbfile.RestoredPaths(m.tx.Reader)
	if err != nil {
		return tables.Tag(err, errBackup)
	}
	inReplaced, err := dbfile.RestoredPaths(m.replaced)
	if err != nil {
		return err
	}
	for path, at := range inReplaced {
		if _, ok := inBackup[path]; !ok {
			m.result.RestoredPaths++
		}
		inBackup[path] = at
	}
	if len(inBackup) == 0 {
		return nil
	}
	return m.tx.SetJSON(staterow.RestoredPaths, inBackup)
}

// setInitialState writes the state rows that a restored store starts with.
func (m *merger) setInitialState() error {
	if m.opts.Consume != "" {
		paths, err := dbfile.RestoredPaths(m.tx.Reader)
		if err != nil {
			return err
		}
		paths[m.opts.Consume] = m.opts.At.UTC()
		if err := m.tx.SetJSON(staterow.RestoredPaths, paths); err != nil {
			return err
		}
	}
	return m.tx.SetJSON(staterow.JobRequest+"backup", "a restore")
}
