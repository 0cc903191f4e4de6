package storage

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestReadKey(t *testing.T) {
	t.Parallel()
	s := config.Settings{StoreDir: t.TempDir()}
	for _, access := range []KeyAccess{KeyReadOnly, KeyExisting} {
		_, _, err := ReadKey(s, access)
		testkit.ErrorIs(t, "without a key", err, relay.ErrKeyLost)
	}
	none, err := OptionalKey(s)
	testkit.NoError(t, err)
	testkit.Equal(t, "a missing optional key is zero", none.IsZero(), true)

	created, _, err := ReadKey(s, keyOrNew)
	path := filepath.Join(s.StoreDir, relay.KeyFile)
	testkit.NoError(t, err, os.Chmod(path, 0o644))
	for _, tt := range []struct {
		access KeyAccess
		mode   fs.FileMode
	}{{KeyReadOnly, 0o644}, {KeyExisting, 0o600}} {
		key, source, err := ReadKey(s, tt.access)
		testkit.NoError(t, err)
		testkit.Equal(t, "key", key.Public(), created.Public())
		testkit.Equal(t, "source", source, path)
		testkit.Equal(t, "mode of the file", testkit.Must(os.Stat(path)).Mode().Perm(), tt.mode)
	}

	s.Key = "malformed"
	_, err = OptionalKey(s)
	testkit.ErrorIs(t, "the variable overrides the file", err, relay.ErrKeyFile)
	testkit.Equal(t, "kind", errkind.Of(err), errkind.ErrBadRequest)
}
