package storage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const storeInDatabase = "the store in PostgreSQL"

// toSQLite moves the store in the database into a folder that has none.
func (m *migration) toSQLite(ctx context.Context) error {
	if err := checkInterrupted(m.s.StoreDir, ToSQLite); err != nil {
		return err
	}
	target := m.path(sqlite.FileName)
	exists, err := sqlite.Exists(m.s.StoreDir)
	if err != nil {
		return err
	}
	if exists || mayExist(target+"-wal") || mayExist(target+"-journal") { // SQLite would apply those to the new file
		return errkind.Refused(fmt.Errorf("%s already has an SQLite store or its log: move %s* away, or choose another --store-dir", m.s.StoreDir, sqlite.FileName))
	}
	if err := m.database.withLock(ctx, forChange, func(db *lockedDatabase) error {
		if db.Exists() {
			return m.exportDatabase(ctx, db)
		}
		return m.resumeExport(ctx, db)
	}); err != nil || m.DryRun {
		return err
	}
	if err := m.archiveMigrated(); err != nil {
		return err
	}
	if err := m.renameDurably(m.path(incomingFile), target); err != nil {
		return err
	}
	return os.Remove(m.path(incomingSource))
}

// exportDatabase copies the store to incomingFile and sets it aside. The caller commits.
func (m *migration) exportDatabase(ctx context.Context, db *lockedDatabase) error {
	if rewound, err := db.Rewound(ctx); err != nil {
		return err
	} else if rewound {
		return errkind.Refused(errors.New("the database failed over or was restored since a replica last ran, and may have lost mail: run one replica briefly, which rotates the epoch, then migrate"))
	}
	in, err := db.Info(ctx)
	if err != nil {
		return err
	}
	if err := checkKey(in.RelayKey, m.key); err != nil {
		return err
	}
	began, err := db.Now(ctx)
	if err != nil {
		return err
	}
	if err := db.exportCopy(ctx, m.progress); sqlite.Damaged(err) {
		return damagedSource(storeInDatabase, err.Error())
	} else if err != nil {
		return err
	}
	if err := m.Step("copied"); err != nil {
		return err
	}
	if _, err := m.verifySource(ctx, db.copyPath(), storeInDatabase); err != nil {
		return err
	}
	if m.result.Rows, err = db.Compare(ctx, db.copyPath(), m.progress.forStage("compare")); err != nil {
		return err
	}
	m.result.KeepsEpoch = relay.KeepsEpoch(in.Heartbeat, began)
	schema, err := db.SetAside(ctx) // a dry run also finds a missing privilege
	if err != nil || m.DryRun {
		db.Discard()
		return err
	}
	m.result.SetAside = schema
	if m.result.KeepsEpoch {
		if err := db.editCopy(ctx, func(st *sqlite.Store) error {
			return st.Update(ctx, func(tx store.Tx) error { return tx.SetHeartbeat(time.Now()) })
		}); err != nil {
			return err
		}
	}
	if err := m.renameDurably(db.copyPath(), m.path(incomingFile)); err != nil {
		return err
	}
	source, err := safefile.CreateTemp(db.scratch, "source")
	if err != nil {
		return err
	}
	if err := safefile.WriteVia(source, m.path(incomingSource), []byte(schema), true); err != nil {
		return err
	}
	return m.Step("renamed")
}

// resumeExport accepts the file of a run that was interrupted after its commit.
func (m *migration) resumeExport(ctx context.Context, db *lockedDatabase) (err error) {
	if m.result.SetAside, err = db.SetAsideSchema(ctx); err != nil {
		return err
	}
	if m.result.SetAside == "" {
		return errEmptyDatabase
	}
	source, err := os.ReadFile(m.path(incomingSource))
	if err != nil && !isMissing(err) {
		return err
	}
	if !m.hasFile(incomingFile) || string(source) != m.result.SetAside {
		return errkind.Refused(fmt.Errorf("%s was already migrated to SQLite, into another folder: serve that folder", storeInDatabase))
	}
	in, err := m.verifySource(ctx, m.path(incomingFile), m.path(incomingFile))
	m.result.Resumed, m.result.KeepsEpoch = true, relay.KeepsEpoch(in.Heartbeat, time.Now())
	return err
}
