package drill

import (
	"context"
	"errors"
	"os"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// No error at any step marks an intact backup, and a system error is not a failed drill.
//
//test:slow
func TestErrorsDoNotMarkTheBackup(t *testing.T) {
	s := newSite(t)
	file, folder := s.backup(), s.folder()
	causes := []error{syscall.EIO, syscall.ENOSPC, syscall.EROFS, syscall.EACCES, syscall.EMFILE, syscall.ENOMEM, syscall.EADDRNOTAVAIL,
		context.DeadlineExceeded, store.ErrDamaged, errors.New("unknown")}
	for i, step := range steps {
		for j, cause := range causes {
			t.Run(step.name+" "+cause.Error(), func(t *testing.T) {
				storetest.SkipUnlessQuick(t, (i+j)%4 == 0) // covers every step and every cause
				o := s.options(file)
				o.Record = folder.Record
				o.onStep = func(name string) error {
					if name == step.name {
						return cause
					}
					return nil
				}
				r, err := Run(t.Context(), o)
				if _, system := cause.(syscall.Errno); system && (!errors.Is(err, backup.ErrUnchecked) || !errors.Is(err, cause)) {
					t.Errorf("got %v; want that it could not be checked, and why", err)
				}
				if e := testkit.Must(folder.List(t.Context()))[0]; r.Passed || !e.Verified {
					t.Errorf("got passed %v, problem %q; want no pass and no mark", r.Passed, e.Problem)
				}
			})
		}
	}
}

func TestDrillMarksDamageAndClearsTheMark(t *testing.T) {
	s := newSite(t)
	file, folder := s.backup(), s.folder()
	b := testkit.Must(os.ReadFile(file))
	for _, intact := range []bool{false, true} {
		b[len(b)/2] ^= 1
		backuptest.WriteFile(t, file, b)
		o := s.options(file)
		o.Record = folder.Record
		r, err := Run(t.Context(), o)
		if e := testkit.Must(folder.List(t.Context()))[0]; err != nil || r.Passed != intact || e.Verified != intact {
			t.Errorf("got %v, passed %v, verified %v; want both %v", err, r.Passed, e.Verified, intact)
		}
	}
}
