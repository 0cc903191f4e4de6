package testdb

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// FlipBit flips one bit in every copy of part in the file of an open store.
func FlipBit(t testing.TB, s *sqlite.Store, part []byte) {
	t.Helper()
	Damage(t, s, func(file []byte) {
		if !bytes.Contains(file, part) {
			t.Fatal("the database does not contain the bytes to damage")
		}
		for at := bytes.Index(file, part); at >= 0; at = bytes.Index(file, part) {
			file[at+len(part)/2] ^= 1
		}
	})
}

// Damage lets change edit the file of an open, idle store in place, as a failing disk would.
func Damage(t testing.TB, s *sqlite.Store, change func(file []byte)) {
	t.Helper()
	testkit.NoError(t, s.Maintain(t.Context())) // empties the WAL
	path := filepath.Join(s.Dir(), sqlite.FileName)
	file, err := os.ReadFile(path)
	testkit.NoError(t, err)
	change(file)
	testkit.NoError(t, os.WriteFile(path, file, 0o600))
	// A commit makes the readers drop their caches.
	testkit.NoError(t, s.Update(t.Context(), func(tx store.Tx) error { return tx.AppendLog(time.Unix(1, 0), "test-damage", []byte("{}")) }))
}
