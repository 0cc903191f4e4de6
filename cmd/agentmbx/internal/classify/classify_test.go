package classify

import (
	"errors"
	"fmt"
	"io/fs"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func TestClassify(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name     string
		classify func(error) error
		err      error
		want     errkind.Kind
	}{
		{"no error", Restore, nil, errkind.KindNone},
		{"unknown error", Restore, errors.New("unknown"), errkind.KindFailed},
		{"missing file in a restore", Restore, fs.ErrNotExist, errkind.KindNotFound},
		{"missing file of a store", Store, fs.ErrNotExist, errkind.KindFailed},
		{"newer store", Store, store.ErrNewerSchema, errkind.KindRefused},
		{"newer source of an import", Import, store.ErrNewerSchema, errkind.KindUnhealthy},
		{"locked store in an import", Import, &sqlite.LockedError{}, errkind.KindRefused},
		{"encrypted backup in a restore", Restore, backup.ErrEncrypted, errkind.KindUsage},
		{"other key in a restore", Restore, store.ErrOtherKey, errkind.KindRefused},
		{"a restore keeps the kind of a store's error", Restore, errkind.Usage(store.ErrOtherKey), errkind.KindUsage},
		{"a rule overrides an earlier kind", Admin, errkind.Usage(admin.ErrRefused), errkind.KindRefused},
		{"wrapped error of a host", host.Classify, fmt.Errorf("open: %w", host.ErrNoHome), errkind.KindNotFound},
	} {
		got := tt.classify(tt.err)
		if errkind.Of(got) != tt.want {
			t.Errorf("%s: got kind %d; want %d", tt.name, errkind.Of(got), tt.want)
		}
		if !errors.Is(got, tt.err) || fmt.Sprint(got) != fmt.Sprint(tt.err) {
			t.Errorf("%s: got %v; want it to wrap %v with the same text", tt.name, got, tt.err)
		}
	}
}
