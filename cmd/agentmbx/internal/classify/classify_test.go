package classify

import (
	"errors"
	"fmt"
	"io/fs"
	"testing"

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
		{"no error", Restore, nil, errkind.None},
		{"unknown error", Restore, errors.New("unknown"), errkind.ErrFailed},
		{"missing file in a restore", Restore, fs.ErrNotExist, errkind.ErrNotFound},
		{"missing file of a store", Store, fs.ErrNotExist, errkind.ErrFailed},
		{"newer store", Store, store.ErrNewerSchema, errkind.ErrRefused},
		{"newer source of an import", Import, store.ErrNewerSchema, errkind.ErrUnhealthy},
		{"locked store in an import", Import, &sqlite.LockedError{}, errkind.ErrRefused},
		{"encrypted backup in a restore", Restore, backup.ErrEncrypted, errkind.ErrBadRequest},
		{"other key in a restore", Restore, store.ErrOtherKey, errkind.ErrRefused},
		{"a restore keeps the kind of a store's error", Restore, errkind.Usage(store.ErrOtherKey), errkind.ErrBadRequest},
		{"a rule overrides an earlier kind", Store, errkind.Usage(store.ErrNewerSchema), errkind.ErrRefused},
		{"an admin error keeps a kind that it was given", Admin, errkind.Usage(fs.ErrNotExist), errkind.ErrBadRequest},
		{"an admin error has the kind that a remote caller sees", Admin, backup.ErrEncrypted, errkind.ErrBadRequest},
		{"a wrapped kind needs no rule", Outbox, fmt.Errorf("%w: no", errkind.ErrRefused), errkind.ErrRefused},
		{"wrapped error of a host", host.Classify, fmt.Errorf("open: %w", host.ErrNoHome), errkind.ErrNotFound},
	} {
		got := tt.classify(tt.err)
		if errkind.Of(got) != tt.want {
			t.Errorf("%s: got kind %q; want %q", tt.name, errkind.Of(got), tt.want)
		}
		if !errors.Is(got, tt.err) || fmt.Sprint(got) != fmt.Sprint(tt.err) {
			t.Errorf("%s: got %v; want it to wrap %v with the same text", tt.name, got, tt.err)
		}
	}
}
