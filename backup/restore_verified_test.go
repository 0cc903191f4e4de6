package backup

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// A report replaces the verification only if it is good and the file is unchanged.
func TestRestoreOfAVerifiedBackup(t *testing.T) {
	t.Parallel()
	_, file := lostMail(t)
	verify := func() *Report {
		report, err := Verify(t.Context(), file, Want{})
		if err != nil {
			t.Fatal(err)
		}
		return &report
	}
	var stages []string
	restore := func(report *Report) error {
		_, err := restoreInto(t, t.TempDir(), file, func(o *RestoreOptions) {
			o.Verified, o.Progress = report, func(stage string, _, _ int64) { stages = append(stages, stage) }
		})
		return err
	}
	good := verify()
	if err := restore(good); err != nil || slices.Contains(stages, "items") {
		t.Errorf("got %v after the stages %q; want a restore without a second verification", err, stages)
	}
	flip(t, file, freeSpace(t, file), 1)
	if err := restore(good); !errors.Is(err, ErrBad) || !strings.Contains(err.Error(), "changed while it was restored") {
		t.Errorf("changed after the report: got %v; want ErrBad", err)
	}
	if err := restore(verify()); !errors.Is(err, ErrBad) || !strings.Contains(err.Error(), CheckSHA256) {
		t.Errorf("a bad report: got %v; want ErrBad", err)
	}
}
