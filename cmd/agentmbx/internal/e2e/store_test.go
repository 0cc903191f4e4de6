package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// After an interrupted import or restore, the relay must not create a key or an empty
// store. Every host that uses its address would stop exchanging mail.
func TestTruncatedStoreIsNotRecreated(t *testing.T) {
	for _, tt := range []struct{ name, left, again string }{
		{"an import", "relay.db.import.partial", "relay import FILE --store-dir %s again"},
		{"a restore", "restore.partial/relay.db", "relay restore FILE --store-dir %s again"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			left, again := filepath.Join(dir, tt.left), fmt.Sprintf(tt.again, dir)
			if err := os.MkdirAll(filepath.Dir(left), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(left, []byte("half"), 0o600); err != nil {
				t.Fatal(err)
			}
			for range 2 { // a supervisor tries again
				code, _, errw := command(t, nil, "relay", "serve", "--store-dir", dir, "--port", "0")
				if code != cmdutil.CodeRefused || !strings.Contains(errw, again) {
					t.Fatalf("got code %d, %q; want %d and %q", code, errw, cmdutil.CodeRefused, again)
				}
			}
			for _, name := range []string{"relay.key", "relay.db"} {
				if _, err := os.Lstat(filepath.Join(dir, name)); !os.IsNotExist(err) {
					t.Errorf("%s: got %v; want none", name, err)
				}
			}
			if _, err := os.Lstat(left); err != nil {
				t.Errorf("got %v; want what was left as it was", err)
			}
		})
	}
}
