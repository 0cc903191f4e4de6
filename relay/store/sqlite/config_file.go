package sqlite

import (
	"encoding/json"

	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// stateConfig names the state row of a backup that holds CopyOptions.Config. A live
// store never has it.
const stateConfig = "config-file"

func putConfig(t *tx, file []byte) error {
	if len(file) == 0 {
		return nil
	}
	return t.SetJSON(stateConfig, file)
}

// TakeConfig returns the configuration file in a private copy of a backup, or nil, and
// erases it from the copy, so that a later unencrypted backup cannot contain its secrets.
func TakeConfig(path string, schema int) (file []byte, err error) {
	if schema < 2 { // no state table
		return nil, nil
	}
	err = dbfile.With(path, []string{"journal_mode(delete)", "trusted_schema(off)", "secure_delete(on)"}, func(c *conn) error {
		return c.Query(func(r row) error { return json.Unmarshal([]byte(r.Text(0)), &file) }, "DELETE FROM state WHERE name = ? RETURNING value", stateConfig)
	})
	return file, err
}
