package backupjobs

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
)

// env is the configuration that the manager, the folder and the bucket share.
type env struct {
	Options
	policy atomic.Pointer[Policy]
	config atomic.Pointer[[]byte] // replaces Folder.Config after a reload
	// restoring is the source of the latest plan. A restore that succeeds makes a new Manager.
	restoring atomic.Pointer[string]
}

// SetConfigFile replaces the configuration file that is kept with encrypted backups.
func (m *Manager) SetConfigFile(file []byte) {
	m.config.Store(&file)
	if m.bucketWorker != nil {
		m.bucketWorker.requestAudit()
	}
}

// currentFolder returns a copy of Options.Folder with the current policy and configuration.
func (e *env) currentFolder() *backup.Folder {
	f := *e.Folder
	policy := e.Policy()
	f.Keep, f.KeepDaily, f.Zone = policy.Keep, policy.KeepDaily, policy.zone
	hasIdentity := e.IdentityFile != "" || len(e.Identities) > 0
	f.DrillsCopy = e.Serving.Load() && policy.Drill.Spec != "" && e.Bucket == nil && !hasIdentity
	if file := e.config.Load(); file != nil {
		f.Config = *file
	}
	if file := e.restoring.Load(); file != nil {
		f.Restoring = *file
	}
	return &f
}

// now reads this process's clock, not the database's, at the precision of stored times.
func (e *env) now() time.Time { return store.Time(e.Now()) }

// isLeader reports whether ctx belongs to the one process that does the store's background work.
func (e *env) isLeader(ctx context.Context) bool { return e.Leader == nil || store.Term(ctx) != 0 }

// Source is the store that is backed up.
type Source interface {
	backup.Source
	// RevocationRecord returns everything that the bucket must know to keep revoked hosts out.
	RevocationRecord(context.Context) (revocation.Record, error)
}
