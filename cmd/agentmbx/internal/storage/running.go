package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// replicaTimeout limits a request for the list of replicas, as a process may be frozen.
const replicaTimeout = 2 * time.Second

// Dial returns a client of the relay on the admin socket in dir, or nil if none is listening.
func Dial(ctx context.Context, dir string) (*api.Client, error) {
	c, err := api.Dial(ctx, dir)
	if errors.Is(err, api.ErrNotRunning) {
		return nil, nil
	}
	return c, err
}

// IsListening reports whether a relay accepts this process on the admin socket in dir.
func IsListening(ctx context.Context, dir string) bool {
	c, err := Dial(ctx, dir)
	return err == nil && c != nil
}

// RunningRelay is the relay on the admin socket in the store's folder. For a database, that may
// be a relay with another store, because several may have the same default folder.
type RunningRelay struct {
	Client      *api.Client // nil if none is listening
	ServesStore bool        // certainly; otherwise IsReplicaOf may still find that it does
	HasOtherURL bool        // it reports another database URL, or none
	replicaID   string      // "" if unknown
}

// IsReplicaOf reports whether local's store lists r among its replicas, as it does if r reaches
// the same database through another URL.
func (r RunningRelay) IsReplicaOf(ctx context.Context, local *service.Local) bool {
	if r.replicaID == "" {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, replicaTimeout)
	defer cancel()
	stored, _ := local.Replicas(ctx) // after an error, the command uses local and reports its own
	return slices.ContainsFunc(stored, func(other admin.Replica) bool { return other.ID == r.replicaID })
}

func (l folderLocation) FindRelay(ctx context.Context) (RunningRelay, error) {
	c, err := Dial(ctx, l.s.StoreDir)
	return RunningRelay{Client: c, ServesStore: c != nil}, err
}

// FindRelay works even at the server's connection limit. It returns no error, because a command
// can use the database without the socket.
func (l databaseLocation) FindRelay(ctx context.Context) (RunningRelay, error) {
	r := l.findReplica(ctx)
	if r.ServesStore && postgres.RejectsLogin(ctx, l.s.DatabaseURL) {
		r.ServesStore = false
	}
	return r, nil
}

// findReplica asks the relay on the socket which replica it is. It serves the store if it has
// the same database URL, apart from the password.
func (l databaseLocation) findReplica(ctx context.Context) RunningRelay {
	c, err := Dial(ctx, l.s.StoreDir)
	if err != nil || c == nil {
		return RunningRelay{}
	}
	ctx, cancel := context.WithTimeout(ctx, replicaTimeout)
	defer cancel()
	list, _ := c.Replicas(ctx) // after an error, the command uses the database and reports its own
	i := slices.IndexFunc(list, func(r admin.Replica) bool { return r.Self })
	if i < 0 {
		return RunningRelay{Client: c}
	}
	self := list[i]
	sameURL := self.Database != "" && self.Database == postgres.URLDigest(l.s.DatabaseURL)
	return RunningRelay{Client: c, ServesStore: sameURL, HasOtherURL: !sameURL, replicaID: self.ID}
}

func (l folderLocation) ExplainStopped(context.Context, bool) error {
	dir := l.s.StoreDir
	if h, held, err := sqlite.ReadHolder(dir); err == nil && held {
		return fmt.Errorf("the store is locked by a process that does not respond on the admin socket: %s; wait if it is starting, or restart it if admin.sock was removed", h)
	}
	if err := sqlite.CheckFolder(dir); err != nil {
		return fmt.Errorf("%w: %w", api.ErrNotRunning, err)
	}
	if exists, err := sqlite.Exists(dir); err == nil && !exists {
		return fmt.Errorf("%w: %s: %w; %sif it was lost, see agentmbx relay restore -h; for a new relay, run: %s", api.ErrNotRunning, dir, store.ErrNoStore, config.ServiceHint(), l.s.CreateCommand())
	}
	return fmt.Errorf("%w: %s; start one with: %s", api.ErrNotRunning, dir, l.s.StartCommand())
}

func (l databaseLocation) ExplainStopped(ctx context.Context, noStore bool) error {
	if holder, _ := postgres.LockHolder(ctx, l.s.DatabaseURL); holder != "" { // otherwise the advice below applies
		return errors.New("no replica is running on this database, and " + holder)
	}
	if noStore {
		return errors.New("no replica is running on this database, and it has no store: check " + config.EnvDatabaseURL +
			"; if the store was lost, " + display.Advice(
			"stop all replicas and restore a backup; for a new relay, run agentmbx relay init, and then "+l.s.StartCommand(),
			"restore a backup with MBX_RELAY_RESTORE_FROM; for a new relay, run: "+l.s.CreateCommand()))
	}
	return errors.New("no replica is running on this database; start one with: " + l.s.StartCommand())
}
