package harness

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/bench/internal/fleet"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

const (
	fleetMemoryMiB = 512
	fleetReplicas  = 3
	fleetDelay     = 2 * time.Millisecond // added to each round trip to the database
	cacheLife      = 24 * time.Hour
)

// fleetRelay is the fleet's relay, which has the default limits.
type fleetRelay struct {
	program      string   // the agentmbx binary
	server       *process // the first replica
	dirs         []string // by replica
	settingsFile string
	commandEnv   []string
	serverEnv    []string                 // overrides commandEnv
	addresses    atomic.Pointer[[]string] // of the replicas
}

// seedStore returns the folder of a seeded store, which it creates unless the cache has one.
func (r *fleetRun) seedStore(ctx context.Context) (dir string, err error) {
	dir = filepath.Join(cmp.Or(r.fleet.cache, r.work), fmt.Sprintf("fleet-%d-hosts-%d-days", r.fleet.hosts, r.fleet.days))
	switch at, err := fleet.SeededAt(dir); {
	case err == nil && time.Since(at) < cacheLife:
		return dir, nil
	case err != nil && !errors.Is(err, os.ErrNotExist):
		return "", err
	}
	if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o700)); err != nil {
		return "", err
	}
	began := time.Now()
	if err := fleet.Seed(ctx, dir, r.fleet.hosts, r.fleet.days); err != nil {
		return "", err
	}
	r.record(elapsed("seeding", began))
	return dir, nil
}

func (r *fleetRun) checkFileLimit() error {
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return err
	}
	if needed := uint64(r.fleet.hosts) * 3 / 2; files.Cur < needed {
		return fmt.Errorf("%d hosts need about %d open files, and the limit is %d: raise it with ulimit -n", r.fleet.hosts, needed, files.Cur)
	}
	return nil
}

// installStore gives the relay a copy of the seeded store, and its settings.
func (r *fleetRun) installStore(ctx context.Context, seeded string) error {
	dir := filepath.Join(r.work, "replica-0")
	r.dirs, r.settingsFile = []string{dir}, filepath.Join(r.work, "agentmbx.yaml")
	r.commandEnv = []string{"MBX_BACKUP_SCHEDULE=off", "MBX_DRILL_SCHEDULE=off", fmt.Sprintf("MBX_RELAY_MEMORY=%dMiB", fleetMemoryMiB)}
	// The sweep at the start must leave the outdated rows for the load phase.
	if err := errors.Join(os.Mkdir(dir, 0o700), r.setRetention(2*relay.DefaultLimits().RetentionDays)); err != nil {
		return err
	}
	for _, name := range []string{relay.KeyFile, sqlite.FileName} {
		if err := copyFile(filepath.Join(dir, name), filepath.Join(seeded, fleet.StoreDir, name)); err != nil {
			return err
		}
	}
	key, st, err := fleet.OpenStore(ctx, dir)
	if err != nil {
		return err
	}
	err = st.Update(ctx, func(tx store.Tx) error { return tx.SetHeartbeat(time.Now()) })
	if err := errors.Join(err, st.Close()); err != nil || !r.replicas {
		return err
	}
	dsn, err := r.postgres.createDatabase(ctx)
	if err != nil {
		return err
	}
	delayed, err := r.delayedDSN(ctx, dsn, fleetDelay)
	if err != nil {
		return err
	}
	r.commandEnv = append(r.commandEnv, "MBX_RELAY_DATABASE_URL="+dsn, "MBX_RELAY_KEY="+key.Seed())
	r.serverEnv = []string{"MBX_RELAY_DATABASE_URL=" + delayed, "MBX_METRICS=open"}
	for i := 1; i < fleetReplicas; i++ {
		r.dirs = append(r.dirs, filepath.Join(r.work, fmt.Sprint("replica-", i)))
	}
	began := time.Now()
	if _, err := r.runCommand(ctx, dir, "migrate", "--to", "postgres"); err != nil {
		return err
	}
	r.record(elapsed("migration to PostgreSQL", began))
	return nil
}

// copyFile syncs the copy, so that writing it back does not slow a measurement.
func copyFile(to, from string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Sync(), out.Close())
}

func (r *fleetRun) setRetention(days int64) error {
	return os.WriteFile(r.settingsFile, fmt.Appendf(nil, "limits:\n  retention_days: %d\n", days), 0o600)
}

// runCommand runs a subcommand of "agentmbx relay" on the replica in dir.
func (r *fleetRun) runCommand(ctx context.Context, dir string, args ...string) ([]byte, error) {
	return outputOf(r.newCommand(ctx, dir, args...))
}

func (r *fleetRun) newCommand(ctx context.Context, dir string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, r.program, append(append([]string{"relay"}, args...), "--store-dir", dir, "--config", r.settingsFile)...)
	cmd.Env = append(os.Environ(), r.commandEnv...)
	return cmd
}

func (r *fleetRun) startReplicas(ctx context.Context) error {
	var replicas []*process
	var addresses []string
	for _, dir := range r.dirs {
		p, err := r.startProcess(ctx, "relay", dir, append(r.commandEnv, r.serverEnv...), r.program,
			"relay", "serve", "--port", "0", "--store-dir", dir, "--config", r.settingsFile)
		if err != nil {
			return err
		}
		replicas, addresses = append(replicas, p), append(addresses, strings.TrimPrefix(p.url, "http://"))
	}
	r.server = replicas[0]
	r.server.others, r.server.postgres = replicas[1:], r.postgres
	r.addresses.Store(&addresses)
	return nil
}

func (r *fleetRun) stopReplicas() error {
	r.online.RelayStopped()
	var g errgroup.Group
	for _, p := range r.server.replicas() {
		g.Go(p.terminate)
	}
	return g.Wait()
}

// restoreRetention returns to the default retention, so that the next sweep finds outdated rows. It must
// precede the hosts, because each would ask for the changed info.
func (r *fleetRun) restoreRetention(ctx context.Context) error {
	if err := r.setRetention(relay.DefaultLimits().RetentionDays); err != nil {
		return err
	}
	for _, dir := range r.dirs {
		if _, err := r.runCommand(ctx, dir, "config", "reload"); err != nil {
			return err
		}
	}
	return nil
}

func (r *fleetRun) runSweep(ctx context.Context) ([]Figure, error) {
	for {
		const alreadyRunning = 3 // the exit code while the sweep at the start has not ended
		began := time.Now()
		out, err := r.runCommand(ctx, r.server.dir, "admin", "jobs", "run", "sweep", "--json")
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == alreadyRunning {
			if sleepErr := backoff.Sleep(ctx, time.Second); sleepErr != nil {
				return nil, errors.Join(err, sleepErr)
			}
			continue
		}
		if err != nil {
			return nil, err
		}
		var run struct{ Result relay.SweepResult }
		if err := json.Unmarshal(out, &run); err != nil {
			return nil, fmt.Errorf("parse the result of the sweep: %w", err)
		}
		return []Figure{elapsed("sweep", began), {Name: "rows swept", Value: float64(run.Result.Pruned)}}, nil
	}
}

// saveProfile records the first replica's use of the processor, if -fleet-profiles is set.
func (r *fleetRun) saveProfile(ctx context.Context) error {
	if r.fleet.profiles == "" {
		return nil
	}
	if err := os.MkdirAll(r.fleet.profiles, 0o700); err != nil {
		return err
	}
	file := filepath.Join(r.fleet.profiles, fmt.Sprintf("%s-%d-%s.pprof", time.Now().Format("150405"), r.fleet.hosts, r.phase))
	_, err := r.runCommand(ctx, r.server.dir, "admin", "profile", "cpu", file, "--seconds", fmt.Sprint(r.fleet.profile.Seconds()))
	return err
}

// newTransport returns a daemon's transport for one host. Each group has a loopback address of its own, which
// has its own ports and rate limits. Each connection goes to a random replica, as with a load balancer.
func (r *fleetRun) newTransport(host int) http.RoundTripper {
	group := host / fleet.GroupSize
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 1, byte(group/250), byte(group%250+1))}, KeepAlive: -1}
	t := client.NewTransport()
	t.Proxy = nil
	t.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		addresses := *r.addresses.Load()
		return dialer.DialContext(ctx, network, addresses[rand.IntN(len(addresses))])
	}
	return t
}
