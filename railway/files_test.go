package railway_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestLookAtFiles(t *testing.T) {
	me := os.Geteuid()
	for _, tt := range []struct {
		name   string
		mode   os.FileMode
		write  bool
		uid    int
		closed bool
	}{
		{"another's", 0o600, true, me + 1, true},
		{"another's, to be read", 0o600, false, me + 1, true},
		{"another's that all may read", 0o644, false, me + 1, false},
		{"another's that all may read, to be written", 0o644, true, me + 1, true},
		{"another's that all may write", 0o666, true, me + 1, false},
		{"ours", 0o600, true, me, false},
		{"ours, whatever its mode", 0o400, true, me, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "relay.db")
			testkit.NoError(t, os.WriteFile(path, nil, tt.mode))
			testkit.NoError(t, os.Chmod(path, tt.mode)) // override the umask
			list := railway.FindInaccessibleFiles(tt.uid, []railway.File{{Path: path + "-none", Write: true}, {Path: path, Write: tt.write}})
			if (len(list) == 1) != tt.closed {
				t.Fatalf("got %+v; want it closed: %v", list, tt.closed)
			}
			if tt.closed {
				testkit.Equal(t, "path", list[0].Path, path)
				testkit.Equal(t, "owner", int(list[0].Owner), me)
				testkit.Equal(t, "uid", list[0].Uid, tt.uid)
			}
		})
	}
}
