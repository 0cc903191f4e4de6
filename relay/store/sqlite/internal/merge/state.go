package merge

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// dropOutdatedState deletes the backup's state rows that a restore must not bring back.
func (m *merger) dropOutdatedState() error {
	isOutdated := func(k state.Kind) bool {
		if k.Restore == state.Replaced {
			return m.replacedSchema >= 2 // there is a replaced store with a state table
		}
		return k.Restore == state.NeverBackup
	}
	issuerKeys, err := store.State(m.tx, state.IssuerKeys)
	if err != nil {
		return err
	}
	if err := m.tx.Conn.Run("DELETE FROM state WHERE " + state.Where(isOutdated)); err != nil {
		return err
	}
	return m.keepIssuer(issuerKeys)
}

// keepIssuer stores the backup's issuer again, without its keys, if no authority is stored. In a
// backup from before 0.8.0, nothing else keeps a relay that has lost its settings from being open.
func (m *merger) keepIssuer(issuerKeys []byte) error {
	if issuerKeys == nil {
		return nil
	}
	if _, err := m.tx.Policy(state.PolicyAuthority, ""); !errors.Is(err, store.ErrNotFound) {
		return err
	}
	use, ok := state.DecodeIssuer(issuerKeys)
	if !ok {
		use = state.IssuerUse{} // still malformed, which refuses hosts
	}
	return m.tx.SetJSON(state.IssuerKeys, use)
}

// copyState copies the replaced store's state rows, which are the newer.
func (m *merger) copyState() error {
	isSkipped := func(k state.Kind) bool {
		if k.Restore == state.NewestIfIntact {
			return m.opts.Salvage != nil
		}
		return k.Restore == state.Union
	}
	return m.replaced.Conn.Query(func(r tables.Row) error { return m.tx.SetState(r.Text(0), []byte(r.Text(1))) },
		"SELECT name, value FROM state WHERE NOT "+state.Where(isSkipped))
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
	return m.tx.SetJSON(state.RestoredPaths, inBackup)
}

// setInitialState writes the state rows that a restored store starts with.
func (m *merger) setInitialState() error {
	if m.opts.Consume != "" {
		paths, err := dbfile.RestoredPaths(m.tx.Reader)
		if err != nil {
			return err
		}
		paths[m.opts.Consume] = m.opts.At.UTC()
		if err := m.tx.SetJSON(state.RestoredPaths, paths); err != nil {
			return err
		}
	}
	return m.tx.SetJSON(state.JobRequest+"backup", "a restore")
}
