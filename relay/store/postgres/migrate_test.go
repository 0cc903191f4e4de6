package postgres

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store"
)

// The test is not parallel, because it adds a migration.
func TestUpgradeNamesTheBackupToRollBackTo(t *testing.T) {
	for _, tt := range []struct {
		name    string
		numbers []int // of the backups in the relay log
		want    string
	}{
		{"no backup", nil, "no backup to roll back to"},
		{"numbered backups", []int{1, 2, 0}, "backup=/b/1.db taken_at=2026-12-02T00:00:00Z"},
		{"only named files", []int{0, 0}, "backup=/b/1.db"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			o := testOptions(newDatabase(t, postgrestest.Shared(t)).url(t))
			old := open(t, o.URL)
			for i, n := range tt.numbers {
				update(t, old, func(tx store.Tx) error {
					return tx.AppendLog(time.Now(), "backup", fmt.Appendf(nil, `{"at":"2026-12-0%dT00:00:00Z","file":"/b/%d.db","n":%d,"bytes":1}`, i+1, i, n))
				})
			}
			if err := old.Close(); err != nil {
				t.Fatal(err)
			}
			defer func(released []string) { migrations = released }(migrations)
			migrations = append(slices.Clone(migrations), "CREATE TABLE added (id bigint)")

			var log strings.Builder
			o.UpgradeLog = slog.New(slog.NewTextHandler(&log, nil))
			for range 2 { // the second replica finds the new schema
				s, err := Open(t.Context(), o)
				if err == nil {
					err = s.Close()
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			if got := log.String(); !strings.Contains(got, tt.want) || strings.Count(got, "\n") != 1 {
				t.Errorf("got %q; want one line with %q", got, tt.want)
			}
		})
	}
}
