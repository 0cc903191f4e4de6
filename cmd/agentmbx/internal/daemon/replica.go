package daemon

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/gofrs/flock"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

const (
	// replicaLinger is how long a stopping replica fails /readyz but still serves.
	replicaLinger = time.Second
	// replicaStartWait is how long a starting replica leaves connections in the listen
	// queue. A proxy would pass an early 503 on to hosts although other replicas serve.
	replicaStartWait = 3 * time.Second
	// socketPoll is how often a replica tries to take over the admin socket.
	socketPoll = 250 * time.Millisecond
)

// acceptConnections ends a replica's replicaStartWait early, once there is a response to give.
func (s *starter) acceptConnections() {
	if s.endStartWait != nil {
		s.endStartWait()
	}
}

// replicaName returns RAILWAY_REPLICA_ID, or else the host name and the port of address.
func replicaName(address string) string {
	name, _ := os.Hostname() // the port alone still helps
	if _, port, err := net.SplitHostPort(address); err == nil {
		name += ":" + port
	}
	return display.Line(cmp.Or(input.Trim(os.Getenv(railway.EnvReplica)), name))
}

// replicaFolder creates the store's folder, which for a replica holds only the admin
// socket, temporary files and backups. If it is not writable, the returned settings name
// a temporary folder, which remove deletes.
func replicaFolder(s config.Settings, log *slog.Logger) (_ config.Settings, remove func()) {
	err := sqlite.MakeFolder(s.StoreDir)
	if err == nil {
		err = storage.CheckWritable(s.StoreDir)
	}
	if err == nil {
		return s, func() {}
	}
	dir, tempErr := os.MkdirTemp("", "agentmbx-relay-")
	if tempErr != nil {
		log.Warn("no folder is writable, so there is no admin socket and backups may fail; set MBX_RELAY_DIR or TMPDIR", "err", errors.Join(err, tempErr))
		return s, func() {}
	}
	log.Warn("the store's folder is not writable; using a temporary one until the replica stops", "err", err, "dir", dir)
	if needsTemporaryBackups(s) {
		s.BackupDir = filepath.Join(dir, "backups")
	}
	s.StoreDir = dir
	return s, func() { _ = os.RemoveAll(dir) } // the system removes any leftovers
}

// needsTemporaryBackups reports whether the backup folder is the default one and unusable.
func needsTemporaryBackups(s config.Settings) bool {
	return s.BackupDir == filepath.Join(s.StoreDir, "backups") && storage.CheckWritable(s.BackupDir) != nil
}

// sharedSocket is the admin socket of a folder that several replicas may use. The replica
// that has locked the folder itself serves it, and another takes over when that one ends.
type sharedSocket struct {
	dir      string
	lock     *flock.Flock
	listener net.Listener // nil while another process has the socket
}

func newSharedSocket(dir string) *sharedSocket {
	return &sharedSocket{dir: dir, lock: flock.New(dir, flock.SetFlag(os.O_RDONLY))}
}

// tryListen listens on the socket, unless another process does.
func (s *sharedSocket) tryListen(ctx context.Context) error {
	if locked, err := s.lock.TryLock(); !locked {
		return err
	}
	// A relay on SQLite locks relay.lock instead.
	if storage.IsListening(ctx, s.dir) {
		return s.lock.Unlock()
	}
	l, err := api.Listen(s.dir)
	if err != nil {
		return errors.Join(err, s.lock.Unlock())
	}
	s.listener = l
	return nil
}

// waitForListener returns the listener once this replica has the socket, or nil when ctx ends.
func (s *sharedSocket) waitForListener(ctx context.Context, log *slog.Logger) net.Listener {
	for warned := false; s.listener == nil; {
		if backoff.Sleep(ctx, socketPoll) != nil {
			return nil
		}
		if err := s.tryListen(ctx); err != nil && !warned {
			log.Warn("cannot create the admin socket; admin commands work with "+config.EnvDatabaseURL+" or MBX_ADMIN_URL", "err", err)
			warned = true
		}
	}
	return s.listener
}

// Close removes the socket and releases the folder.
func (s *sharedSocket) Close() error {
	if s.listener != nil {
		_ = s.listener.Close() // api.Serve has usually closed it
	}
	return s.lock.Close()
}

// listenAsReplica takes the admin socket if it is free, and then removes the leftovers of
// interrupted backups, unless they may be the files of another replica's running job.
func (lr *liveRelay) listenAsReplica(ctx context.Context) {
	lr.shared = newSharedSocket(lr.settings.StoreDir)
	_ = lr.shared.tryListen(ctx) // waitForListener retries and logs the error
	if lr.shared.listener == nil {
		return
	}
	fileJobs := []string{admin.JobBackup, admin.JobBackupFile, admin.JobDrill, admin.JobDrillFile, admin.JobVerify}
	states, err := lr.admin.Jobs(ctx)
	if err == nil && !slices.ContainsFunc(states, func(j jobs.State) bool { return j.Running != nil && slices.Contains(fileJobs, j.Name) }) {
		lr.admin.Begin()
	}
}
