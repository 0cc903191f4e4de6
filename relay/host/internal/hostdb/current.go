package hostdb

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
)

// CheckCurrent returns an error if d must be closed and opened again: a sync has failed, the file
// is no longer the home's or no longer private, or another program has changed its schema version.
func (d *DB) CheckCurrent(ctx context.Context) error {
	if err := d.File.Guard.Err(); err != nil {
		return err
	}
	version, err := d.ReadValue(ctx, func(t *Tx) (int, error) { return t.Value[int]("PRAGMA user_version") })
	switch {
	case err != nil:
		return err
	case version > schemaVersion:
		return ErrNewerDB
	case version < schemaVersion:
		return errors.New("host.db was overwritten with an older version while it was open")
	}
	return homefile.Check(filepath.Join(d.home, FileName))
}
