package drill

import (
	"errors"
	"syscall"
	"testing"
)

// Only a failure of the backup's data is a verdict. Each drill starts from the last one's.
func TestDrillRecordsItsVerdict(t *testing.T) {
	s := newSite(t)
	file, folder := s.backup(), s.folder()
	for _, c := range []struct {
		step     string
		err      error
		verified bool
	}{
		{"serve", errors.New("no port"), true},
		{"integrity", syscall.ENOSPC, true},
		{"integrity", errors.New("a counter is wrong"), false},
		{"restore", errors.New("no locks"), false},
		{"", nil, true},
	} {
		o := s.options(file)
		o.Record = folder.Record
		o.step = func(name string) error {
			if name == c.step {
				return c.err
			}
			return nil
		}
		_, _ = Run(t.Context(), o)
		if e := must(folder.List(t.Context()))[0]; e.Verified != c.verified {
			t.Errorf("%s: %v: got verified %v (%s); want %v", c.step, c.err, e.Verified, e.Problem, c.verified)
		}
	}
}
