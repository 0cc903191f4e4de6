package storage

import (
	"database/sql"
	"errors"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

//test:slow
func TestRekeyRefusesUnreadableRevocations(t *testing.T) {
	for _, backend := range []string{ToSQLite, ToPostgres} {
		t.Run(backend, func(t *testing.T) {
			r := newFixtureRelay(t)
			edit := r.editFile
			if backend == ToPostgres {
				r.migrate(ToPostgres)
				edit = r.editDatabase
				r.execSQL(`ALTER TABLE agentmbx_relay.deny ALTER reason DROP NOT NULL; UPDATE agentmbx_relay.deny SET reason = NULL`)
			} else {
				r.s.DatabaseURL = ""
				edit(func(store.Tx) error { return nil }) // upgrades the schema
				db, err := sql.Open("sqlite", r.path(sqlite.FileName))
				testkit.NoError(r.t, err)
				_, err = db.Exec("ALTER TABLE deny RENAME reason TO lost")
				testkit.NoError(r.t, errors.Join(err, db.Close()))
			}
			r.s.Key = wiretest.NewHost("next").Key.Seed()
			for _, dry := range []bool{true, false} {
				_, err := Rekey(t.Context(), silent, r.s, RekeyOptions{DryRun: dry, Confirm: func(string) error { return nil }})
				r.wantError(err, cmdutil.CodeUnhealthy, "cannot read the store's revocations")
			}
			edit(func(tx store.Tx) error {
				in, err := tx.Info()
				if in.RelayKey != r.key.Public() {
					t.Error("the key was changed")
				}
				return err
			})
		})
	}
}
