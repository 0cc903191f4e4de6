package errkind

import (
	"errors"
	"fmt"
	"io/fs"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

func TestClassify(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name     string
		classify func(error) error
		err      error
		want     Kind
	}{
		{"no error", FromRestore, nil, KindNone},
		{"unknown error", FromRestore, errors.New("unknown"), KindFailed},
		{"missing file in a restore", FromRestore, fs.ErrNotExist, KindNotFound},
		{"missing file of a store", FromStore, fs.ErrNotExist, KindFailed},
		{"newer store", FromStore, sqlite.ErrNewerSchema, KindRefused},
		{"newer source of an import", FromImport, sqlite.ErrNewerSchema, KindUnhealthy},
		{"locked store in an import", FromImport, &sqlite.LockedError{}, KindRefused},
		{"encrypted backup in a restore", FromRestore, backup.ErrEncrypted, KindUsage},
		{"other key in a restore", FromRestore, sqlite.ErrOtherKey, KindRefused},
		{"a restore keeps the kind of a store's error", FromRestore, Usage(sqlite.ErrOtherKey), KindUsage},
		{"a rule overrides an earlier kind", FromAdmin, Usage(admin.ErrRefused), KindRefused},
		{"wrapped error of a host", FromHost, fmt.Errorf("open: %w", host.ErrNoHome), KindNotFound},
	} {
		got := tt.classify(tt.err)
		if Of(got) != tt.want {
			t.Errorf("%s: got kind %d; want %d", tt.name, Of(got), tt.want)
		}
		if !errors.Is(got, tt.err) || fmt.Sprint(got) != fmt.Sprint(tt.err) {
			t.Errorf("%s: got %v; want it to wrap %v with the same text", tt.name, got, tt.err)
		}
	}
}
