package harness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/bench/internal/fleet"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// slowBucketRate is how many bytes a second the bucket sends during the recovery of a backup.
const slowBucketRate = 10e6

// offsiteCost is what one binary took to put the fleet's store into a bucket, and to recover it.
type offsiteCost struct {
	manifest  backup.Manifest
	backupCPU time.Duration
	recovery  time.Duration
}

// measureCompression lets this build, which compresses its backups, take turns with the other
// binary, which does not.
func (b *bench) measureCompression(ctx context.Context) error {
	r := &fleetRun{bench: b, phase: "seed"}
	seeded, err := r.seedStore(ctx)
	if err != nil {
		return err
	}
	binaries := b.binaries()
	costs := make([][]offsiteCost, len(binaries)) // by binary and round
	for round := range b.rounds {
		for turn := range binaries {
			i := (round + turn) % len(binaries)
			fmt.Fprintf(b.progress, "round %d, %s\n", round+1, filepath.Base(binaries[i]))
			c, err := b.backUpAndRecover(ctx, binaries[i], seeded, i == 0)
			if err := errors.Join(err, b.stopAll()); err != nil {
				return fmt.Errorf("%s: %w", binaries[i], err)
			}
			costs[i] = append(costs[i], c)
		}
	}
	median := func(value func(round int) float64) float64 { return spread(b.rounds, value).Median }
	for i, c := range costs {
		r.phase = "compression, " + filepath.Base(binaries[i])
		r.record(Figure{Name: "backup", Value: float64(c[0].manifest.Bytes) / 1e6, Unit: "MB"},
			Figure{Name: "CPU time of the backup and its upload", Value: median(func(n int) float64 { return c[n].backupCPU.Seconds() }), Unit: "s"},
			Figure{Name: "recovery at 10 MB/s", Value: median(func(n int) float64 { return c[n].recovery.Seconds() }), Unit: "s"})
	}
	r.phase = "compression"
	ours := costs[0]
	r.record(Figure{Name: "backup ÷ store", Value: float64(ours[0].manifest.Bytes) / float64(ours[0].manifest.PlainBytes), Limit: 0.4})
	for _, other := range costs[1:] {
		cpu := median(func(n int) float64 { return ours[n].backupCPU.Seconds() / max(other[n].backupCPU, clockTick).Seconds() })
		recovery := median(func(n int) float64 { return ours[n].recovery.Seconds() / other[n].recovery.Seconds() })
		r.record(Figure{Name: "CPU time ÷ the other's", Value: cpu, Limit: backupTarget}, Figure{Name: "recovery ÷ the other's", Value: recovery, Limit: 0.6})
	}
	return nil
}

// backUpAndRecover backs up a copy of the seeded store to a new bucket, and starts the relay in an empty folder.
func (b *bench) backUpAndRecover(ctx context.Context, binary, seeded string, compress bool) (c offsiteCost, err error) {
	s, err := b.startBucket()
	if err != nil {
		return c, err
	}
	r := &fleetRun{bench: b, fleetRelay: fleetRelay{program: binary}}
	if err := r.installStore(ctx, seeded); err != nil {
		return c, err
	}
	key, _, err := relay.LoadKey(filepath.Join(seeded, fleet.StoreDir), "", true)
	if err != nil {
		return c, err
	}
	r.commandEnv = slices.Concat(r.commandEnv, s.env, []string{"MBX_RELAY_KEY=" + key.Seed()})
	if compress {
		r.commandEnv = append(r.commandEnv, "MBX_BACKUP_COMPRESS=true")
	}
	if err := r.startReplicas(ctx); err != nil {
		return c, err
	}
	if _, err := r.runSweep(ctx); err != nil { // so that the sweep at the start is not measured
		return c, err
	}
	before, err := r.awaitQuiet(ctx)
	if err != nil {
		return c, err
	}
	taken, output, err := measureCommand(r.newCommand(ctx, r.server.dir, "backup", "--json"), nil)
	if err != nil {
		return c, err
	}
	after, err := r.awaitQuiet(ctx) // the relay uploads its revocation record after the backup
	if err != nil {
		return c, err
	}
	c.backupCPU = taken.cpu + after - before
	if err := json.Unmarshal([]byte(output), &c.manifest); err != nil || c.manifest.Offsite == "" {
		return c, errors.Join(err, fmt.Errorf("the backup was not uploaded: %s", output))
	}
	if err := errors.Join(r.server.stop(), os.Mkdir(r.server.dir, 0o700)); err != nil {
		return c, err
	}

	s.sendRate.SetLimit(slowBucketRate)
	r.serverEnv = []string{"MBX_RELAY_RESTORE_IF_EMPTY=true"}
	began := time.Now()
	if err := r.startReplicas(ctx); err != nil {
		return c, err
	}
	c.recovery = time.Since(began)
	return c, r.checkEnrolments(ctx, c.manifest.Enrolments)
}

// awaitQuiet waits for a second in which the relay does almost nothing, and returns its CPU time so far.
func (r *fleetRun) awaitQuiet(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, r.fleet.timeout)
	defer cancel()
	for last := -time.Hour; ; {
		used, err := cpuOf(r.server.pid())
		if err != nil || used-last <= 2*clockTick {
			return used, err
		}
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return 0, fmt.Errorf("wait for the relay to be idle: %w", err)
		}
		last = used
	}
}

func (r *fleetRun) checkEnrolments(ctx context.Context, want int64) error {
	status, err := api.At(r.server.dir).Status(ctx)
	if err != nil {
		return err
	}
	if status.Totals.Enrolments != want {
		return fmt.Errorf("the relay had %d hosts and recovered %d", want, status.Totals.Enrolments)
	}
	return nil
}
