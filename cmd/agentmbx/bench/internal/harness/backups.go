package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/bench/internal/fleet"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// probeInterval is the pause between probes of a relay's port, and between samples of memory.
const probeInterval = 20 * time.Millisecond

// cost is what one operation of -backups took.
type cost struct {
	wall, cpu time.Duration
	peak      int64 // resident bytes; 0 if not measured
}

// costs holds one program's results in one round, by operation.
type costs map[string]cost

// backupProgram is one of the programs that -backups compares.
type backupProgram struct {
	name, binary string
	measure      func(ctx context.Context, binary, seeded string) (costs, error)
	rounds       []costs
}

// measureBackups lets the programs take turns on copies of the fleet's store.
func (b *bench) measureBackups(ctx context.Context) error {
	seeded, err := (&fleetRun{bench: b, phase: "seed"}).seedStore(ctx)
	if err != nil {
		return err
	}
	b.report.Fleet = nil // the time of seeding is no result here
	info, err := os.Stat(filepath.Join(seeded, fleet.StoreDir, sqlite.FileName))
	if err != nil {
		return err
	}
	b.report.addNote(fmt.Sprintf("The store has %d hosts and %.0f MB. %d items arrive before each restore.", b.fleet.hosts, float64(info.Size())/1e6, b.senders*b.batch))
	programs := []*backupProgram{{name: "this build", binary: b.binary, measure: b.measureRelayBackups}}
	if b.other != "" {
		programs = append(programs, &backupProgram{name: filepath.Base(b.other), binary: b.other, measure: b.measureRelayBackups})
	}
	if binary, err := exec.LookPath(sqliteCLI); err != nil {
		b.report.addNote(fmt.Sprintf("%s was not measured: %v.", sqliteCLI, err))
	} else {
		programs = append(programs, &backupProgram{name: sqliteCLI, binary: binary, measure: b.measureSQLiteCLI})
	}
	for round := range b.rounds {
		for turn := range programs {
			p := programs[(round+turn)%len(programs)]
			fmt.Fprintf(b.progress, "round %d, %s\n", round+1, p.name)
			measured, err := p.measure(ctx, p.binary, seeded)
			if err != nil {
				return fmt.Errorf("%s: %w", p.name, err)
			}
			p.rounds = append(p.rounds, measured)
		}
	}
	b.report.Backups = summariseBackups(programs)
	return nil
}

func (b *bench) measureSQLiteCLI(ctx context.Context, binary, seeded string) (_ costs, err error) {
	dir, err := os.MkdirTemp(b.work, sqliteCLI)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err := copyFile(filepath.Join(dir, sqlite.FileName), filepath.Join(seeded, fleet.StoreDir, sqlite.FileName)); err != nil {
		return nil, err
	}
	run := func(file, command string) (cost, string, error) {
		cmd := exec.CommandContext(ctx, binary, "-init", os.DevNull, file, command)
		cmd.Dir = dir
		return measureCommand(cmd, nil)
	}
	copied, _, err := run(sqlite.FileName, ".backup backup.db")
	if err != nil {
		return nil, err
	}
	checked, verdict, err := run("backup.db", "PRAGMA integrity_check")
	if err != nil {
		return nil, err
	}
	if strings.TrimSpace(verdict) != "ok" {
		return nil, fmt.Errorf("check the copy: %s", verdict)
	}
	both := cost{wall: copied.wall + checked.wall, cpu: copied.cpu + checked.cpu, peak: max(copied.peak, checked.peak)}
	return costs{opCopy: copied, opBackup: both, opVerify: checked}, nil
}

// backupRound is one relay's turn in a round.
type backupRound struct {
	fleetRun
	pusher *pusher
	costs  costs
}

func (b *bench) measureRelayBackups(ctx context.Context, binary, seeded string) (_ costs, err error) {
	r := &backupRound{fleetRun: fleetRun{bench: b, fleetRelay: fleetRelay{program: binary}}, costs: costs{}}
	dir, err := os.MkdirTemp(b.work, "backups")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, b.stopAll(), os.RemoveAll(dir)) }()
	r.backup = filepath.Join(dir, "backup.db")
	if err := r.serveCopy(ctx, seeded); err != nil {
		return nil, err
	}
	for _, step := range []struct{ operation, command string }{{opBackup, "backup"}, {opVerify, "verify"}, {opDrill, "drill"}} {
		if err := r.measureOperation(ctx, step.operation, r.server, step.command, r.backup); err != nil {
			return nil, err
		}
	}
	if err := r.restoreRunning(ctx); err != nil {
		return nil, err
	}
	return r.costs, r.restoreStopped(ctx)
}

// serveCopy starts the relay on a copy of the seeded store, and enrols the senders and targets.
func (r *backupRound) serveCopy(ctx context.Context, seeded string) error {
	if err := r.installStore(ctx, seeded); err != nil {
		return err
	}
	_, r.serverEnv = liftedLimits()
	if err := r.startReplicas(ctx); err != nil {
		return err
	}
	if _, err := r.runSweep(ctx); err != nil { // so that the sweep at the start is not measured
		return err
	}
	client, err := r.connectRelay(ctx, r.server)
	if err != nil {
		return err
	}
	r.pusher = client.pusher
	return client.db.Close() // a restore replaces the file
}

// measureOperation runs a subcommand of "agentmbx relay". server is nil if the relay is stopped.
func (r *backupRound) measureOperation(ctx context.Context, operation string, server *process, args ...string) error {
	c, _, err := measureCommand(r.newCommand(ctx, r.server.dir, args...), server)
	if err != nil {
		return err
	}
	r.costs[operation] = c
	fmt.Fprintf(r.progress, "  %s: %.2f s\n", operation, c.wall.Seconds())
	return nil
}

// pushNewerMail gives the next restore mail to merge.
func (r *backupRound) pushNewerMail(ctx context.Context) error {
	for sender := range r.senders {
		if err := r.pusher.Push(ctx, sender, r.batch); err != nil {
			return fmt.Errorf("push mail after the backup: %w", err)
		}
	}
	return nil
}

func (r *backupRound) restoreStopped(ctx context.Context) error {
	if err := r.pushNewerMail(ctx); err != nil {
		return err
	}
	if err := r.server.terminate(); err != nil {
		return err
	}
	return r.measureOperation(ctx, opRestoreStopped, nil, "restore", r.backup, "--yes")
}

func (r *backupRound) restoreRunning(ctx context.Context) error {
	if err := r.pushNewerMail(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, r.fleet.timeout)
	defer cancel()
	first, err := r.awaitResponse(ctx)
	if err != nil {
		return err
	}
	var outage cost
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() (err error) {
		outage, err = r.probeOutage(ctx, first)
		return err
	})
	g.Go(func() error {
		return r.measureOperation(ctx, opRestoreRunning, r.server, "restore", r.backup, "--restart", "--yes")
	})
	err = g.Wait()
	r.costs[opOutage] = outage
	return err
}

// probe is a successful request for the relay's info.
type probe struct {
	epoch string
	at    time.Time
	cpu   time.Duration // that the relay has used so far
}

// probeOutage measures from the last response in the old epoch to the first in a new one, which
// covers requests that hang as well as those that fail.
func (r *backupRound) probeOutage(ctx context.Context, last probe) (cost, error) {
	for {
		next, err := r.awaitResponse(ctx)
		if err != nil {
			return cost{}, err
		}
		if next.epoch != last.epoch {
			return cost{wall: next.at.Sub(last.at), cpu: next.cpu - last.cpu}, nil
		}
		last = next
	}
}

// awaitResponse probes the relay until it serves.
func (r *backupRound) awaitResponse(ctx context.Context) (probe, error) {
	var refusal error
	for backoff.Sleep(ctx, probeInterval) == nil {
		info, err := r.pusher.api.Info(ctx, nil)
		if err == nil {
			cpu, err := cpuOf(r.server.pid())
			return probe{epoch: info.Epoch, at: time.Now(), cpu: cpu}, err
		}
		refusal = err
	}
	return probe{}, fmt.Errorf("probe the relay: %w", errors.Join(ctx.Err(), refusal))
}

// measureCommand runs cmd and returns its cost and output. The cost includes that of server,
// which does the work of most commands, unless it is nil.
func measureCommand(cmd *exec.Cmd, server *process) (c cost, output string, err error) {
	var before, after usage
	var pids []int
	if server != nil {
		pids = append(pids, server.pid())
		if before, err = server.cpuUsage(); err != nil {
			return c, "", err
		}
	}
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	began := time.Now()
	if err := cmd.Start(); err != nil {
		return c, "", err
	}
	ended, peak := make(chan struct{}), make(chan int64)
	go func() { peak <- samplePeak(ended, append(pids, cmd.Process.Pid)) }()
	err = cmd.Wait()
	close(ended)
	c.wall, c.peak = time.Since(began), <-peak
	if err != nil {
		return c, "", fmt.Errorf("%s: %w\n%s", cmd, err, &out)
	}
	if server != nil {
		after, err = server.cpuUsage()
	}
	c.cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime() + after.server - before.server
	return c, out.String(), err
}

// samplePeak returns the most memory that the processes use together until ended is closed.
// The kernel's own peak would include a server's earlier operations.
func samplePeak(ended <-chan struct{}, pids []int) (peak int64) {
	for {
		var sum int64
		for _, pid := range pids {
			if resident, _, err := memoryOf(pid); err == nil { // otherwise it has just ended
				sum += resident
			}
		}
		peak = max(peak, sum)
		select {
		case <-ended:
			return peak
		case <-time.After(probeInterval):
		}
	}
}
