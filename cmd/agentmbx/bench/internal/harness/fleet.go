package harness

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/bench/internal/fleet"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// fleetRows are the phases of -fleet, which share one relay and one fleet.
var fleetRows = []row{
	{"seed", func(*bench, context.Context) error { return nil }}, // every run seeds the store or finds it in the cache
	{"idle", func(b *bench, ctx context.Context) error { return b.fleetRun.measureIdle(ctx) }},
	{"load", func(b *bench, ctx context.Context) error { return b.fleetRun.measureLoad(ctx) }},
	{"restart", func(b *bench, ctx context.Context) error { return b.fleetRun.measureRestart(ctx) }},
	{"restore", func(b *bench, ctx context.Context) error { return b.fleetRun.measureRestore(ctx) }},
	{"overload", func(b *bench, ctx context.Context) error { return b.fleetRun.measureOverload(ctx) }},
}

type fleetOptions struct {
	enabled         bool
	hosts, days     int
	rate, capacity  float64
	load, timeout   time.Duration
	cache, profiles string

	ramp    time.Duration // during which the hosts come online
	settle  time.Duration // from then until their requests are those of an idle day
	step    time.Duration // of each rate in the search for the capacity
	surge   time.Duration // of the overload
	leadIn  time.Duration // of mail before the relay is stopped
	profile time.Duration // the length of each CPU profile
}

func (o *fleetOptions) bindFlags(f *flag.FlagSet) {
	o.ramp, o.leadIn, o.profile = fleet.PollWait, 2*time.Second, 20*time.Second
	f.BoolVar(&o.enabled, "fleet", false, "measure a relay with many hosts and an aged store; with -replicas, three replicas 2 ms from their database")
	o.step, o.surge = 15*time.Second, 2*time.Minute
	f.DurationVar(&o.settle, "fleet-settle", 75*time.Second, "with -fleet, how long all hosts are online before the first phase")
	f.Float64Var(&o.capacity, "fleet-capacity", 0, "with -fleet, the messages per second that the relay sustains (default: found by raising the rate)")
	f.IntVar(&o.hosts, "fleet-hosts", 10_000, "with -fleet, online hosts, in groups of 10")
	f.IntVar(&o.days, "fleet-days", 21, "with -fleet, days of mail in the store")
	f.Float64Var(&o.rate, "fleet-rate", 50, "with -fleet, messages offered per second")
	f.DurationVar(&o.load, "fleet-load", 20*time.Second, "with -fleet, the least time of the load phase, which also lasts until the sweep and the backup end")
	f.DurationVar(&o.timeout, "fleet-timeout", 10*time.Minute, "with -fleet, how long to wait for all hosts to be served, and for all mail to arrive")
	f.StringVar(&o.cache, "fleet-cache", "", "with -fleet, `directory` that keeps the seeded store for a day's runs")
	f.StringVar(&o.profiles, "fleet-profiles", "", "with -fleet, `directory` for a CPU profile of the relay in each phase")
}

// shrink sets the sizes of -quick.
func (o *fleetOptions) shrink() {
	o.hosts, o.days, o.rate, o.load, o.timeout = 2*fleet.GroupSize, 1, 20, 100*time.Millisecond, 2*time.Minute
	o.ramp, o.leadIn, o.profile = 0, 100*time.Millisecond, time.Second
	o.capacity, o.settle, o.step, o.surge = 20, 0, 200*time.Millisecond, 200*time.Millisecond
}

func (o *fleetOptions) validate() error {
	switch {
	case o.hosts < 1 || o.hosts%fleet.GroupSize != 0:
		return fmt.Errorf("-fleet-hosts must be a positive multiple of %d", fleet.GroupSize)
	case o.days < 0 || o.days > 21:
		return errors.New("-fleet-days must be from 0 to 21, the dedup horizon")
	case o.capacity < 0:
		return errors.New("-fleet-capacity must not be negative")
	case o.rate <= 0 || o.load <= 0 || o.timeout <= 0:
		return errors.New("-fleet-rate, -fleet-load and -fleet-timeout must be positive")
	}
	return nil
}

// fleetRun is the state of a run with -fleet.
type fleetRun struct {
	*bench
	fleetRelay
	online *fleet.Fleet
	phase  string
	backup string // the file, once it has been taken
}

func (b *bench) measureFleet(ctx context.Context) (err error) {
	r := &fleetRun{bench: b, fleetRelay: fleetRelay{program: b.binary}, phase: "seed"}
	b.fleetRun = r
	seeded, err := r.seedStore(ctx)
	if err != nil {
		return err
	}
	if r.online, err = fleet.Open(seeded); err != nil {
		return err
	}
	ctx, stopHosts := context.WithCancel(ctx)
	defer func() {
		stopHosts()
		err = errors.Join(err, r.online.Close())
	}()
	s := r.online.Seeded
	r.record(Figure{Name: "hosts", Value: float64(b.fleet.hosts)})
	r.record(Figure{Name: "messages in the store", Value: float64(s.Messages)})
	r.record(Figure{Name: "store on SQLite", Value: float64(s.StoreBytes) / 1e6, Unit: "MB"})
	r.record(Figure{Name: "stored per message", Value: float64(s.HistoryBytes) / float64(s.Messages), Unit: "bytes", Limit: 700})
	if b.only == "seed" {
		return nil
	}
	if err := r.bringOnline(ctx, seeded); err != nil {
		return err
	}
	for _, row := range fleetRows {
		if !b.selects(row) {
			continue
		}
		r.phase = row.name
		if err := row.measure(b, ctx); err != nil {
			return fmt.Errorf("phase %s: %w", row.name, err)
		}
	}
	return nil
}

func (r *fleetRun) bringOnline(ctx context.Context, seeded string) error {
	r.phase = "start"
	if err := r.checkFileLimit(); err != nil {
		return err
	}
	if err := r.installStore(ctx, seeded); err != nil {
		return err
	}
	if r.bucket {
		s, err := r.startBucket()
		if err != nil {
			return err
		}
		r.commandEnv = append(r.commandEnv, s.env...)
	}
	if err := r.startReplicas(ctx); err != nil {
		return err
	}
	if _, err := r.runSweep(ctx); err != nil { // so that the sweep at the start cannot come late
		return err
	}
	if err := r.restoreRetention(ctx); err != nil {
		return err
	}
	if err := r.online.Start(ctx, r.server.url, r.fleet.ramp, r.newTransport); err != nil {
		return err
	}
	defer r.recordFailures()
	if err := r.waitFor(ctx, "all hosts to come online", r.allServed); err != nil {
		return err
	}
	return backoff.Sleep(ctx, r.fleet.settle)
}

func (r *fleetRun) recordFailures() {
	failures := r.online.TakeFailures()
	for _, reason := range slices.Sorted(maps.Keys(failures)) {
		r.record(Figure{Name: "failed requests (" + reason + ")", Value: float64(failures[reason])})
	}
}

func (r *fleetRun) allServed(c fleet.Counts) bool { return c.Served == int64(r.fleet.hosts) }

// waitFor waits until done reports true, and prints the fleet's progress meanwhile.
func (r *fleetRun) waitFor(ctx context.Context, what string, done func(fleet.Counts) bool) error {
	ctx, cancel := context.WithTimeout(ctx, r.fleet.timeout)
	defer cancel()
	began, printed := time.Now(), time.Now()
	err := r.online.WaitUntil(ctx, func(c fleet.Counts) bool {
		if time.Since(printed) >= 10*time.Second {
			printed = time.Now()
			fmt.Fprintf(r.progress, "%s: waited %.0f s for %s: %+v\n", r.phase, time.Since(began).Seconds(), what, c)
		}
		return done(c)
	})
	if err != nil {
		return fmt.Errorf("wait for %s: %w: %+v", what, err, r.online.Counts())
	}
	return nil
}

// measureCost calls do, and records the resources that the relay and the fleet use meanwhile.
// coreLimit is the relay's target, or 0.
func (r *fleetRun) measureCost(ctx context.Context, coreLimit float64, do func() error) error {
	if r.bucket {
		defer r.watchBucket()()
	}
	var profile errgroup.Group
	profile.Go(func() error { return r.saveProfile(ctx) })
	before, errBefore := r.server.cpuUsage()
	began, own := time.Now(), ownCPU()
	err := r.measureLock(ctx, do)
	seconds, own := time.Since(began).Seconds(), ownCPU()-own
	after, errAfter := r.server.cpuUsage()
	peak, errPeak := r.server.peakMemory()
	relayCores, databaseCores := (after.server-before.server).Seconds()/seconds, (after.database-before.database).Seconds()/seconds
	r.record(Figure{Name: "relay", Value: relayCores, Unit: "cores", Limit: coreLimit})
	if r.replicas {
		r.record(Figure{Name: "database", Value: databaseCores, Unit: "cores"})
	}
	r.record(Figure{Name: "load generator", Value: own.Seconds() / seconds, Unit: "cores"})
	r.record(Figure{Name: "peak memory", Value: float64(peak >> 20), Unit: "MiB", Limit: fleetMemoryMiB})
	r.recordFailures()
	if relayCores+databaseCores+own.Seconds()/seconds > 0.85*float64(runtime.NumCPU()) {
		r.report.addNote(fmt.Sprintf("All cores were busy in the %s phase, so the load generator slowed the relay.", r.phase))
	}
	return errors.Join(err, errBefore, errAfter, errPeak, profile.Wait())
}

func (r *fleetRun) measureIdle(ctx context.Context) error {
	return r.measureCost(ctx, 0.5, func() error {
		began, before := time.Now(), r.online.Counts().Requests
		if err := backoff.Sleep(ctx, r.idle); err != nil {
			return err
		}
		days := time.Since(began).Hours() / 24
		perHost := float64(r.online.Counts().Requests-before) / float64(r.fleet.hosts)
		requests := Figure{Name: "requests per host a day", Value: perHost / days, Limit: 1000}
		r.record(requests)
		return nil
	})
}

// withMailAt offers mail at rate while do runs, and then waits until all of it has arrived and is confirmed.
// It fails if a message is lost or doubled.
func (r *fleetRun) withMailAt(ctx context.Context, rate float64, latency *load.Histogram, do func() error) error {
	before := r.online.Counts()
	offering, stop := context.WithCancel(ctx)
	var offer errgroup.Group
	offer.Go(func() error {
		r.online.Offer(offering, rate, latency)
		return nil
	})
	err := do()
	stop()
	if err := errors.Join(err, offer.Wait()); err != nil {
		return err
	}
	err = r.waitForMail(ctx)
	c := r.online.Counts()
	r.recordFailures()
	r.record(Figure{Name: "messages sent", Value: float64(c.Sent - before.Sent)})
	r.record(Figure{Name: "lost", Value: float64(c.Unreceived)})
	r.record(Figure{Name: "doubled", Value: float64(c.Doubled)})
	return err
}

func (r *fleetRun) waitForMail(ctx context.Context) error {
	err := r.waitFor(ctx, "all mail and its receipts", func(c fleet.Counts) bool { return c.Unreceived+c.Unconfirmed == 0 })
	if doubled := r.online.Counts().Doubled; err == nil && doubled > 0 {
		return fmt.Errorf("%d items arrived twice", doubled)
	}
	return err
}

func (r *fleetRun) measureLoad(ctx context.Context) error {
	var latency load.Histogram
	err := r.withMailAt(ctx, r.fleet.rate, &latency, func() error {
		return r.measureCost(ctx, 0, func() error {
			var sweep, backup []Figure
			g, ctx := errgroup.WithContext(ctx)
			g.Go(func() error { return backoff.Sleep(ctx, r.fleet.load) })
			g.Go(func() (err error) {
				sweep, err = r.runSweep(ctx)
				return err
			})
			g.Go(func() (err error) {
				backup, err = r.takeBackup(ctx)
				return err
			})
			err := g.Wait()
			r.record(append(sweep, backup...)...)
			return err
		})
	})
	r.record(Figure{Name: "delivery p50", Value: millis(latency.Quantile(0.5)), Unit: "ms"})
	r.record(Figure{Name: "delivery p99", Value: millis(latency.Quantile(0.99)), Unit: "ms", Limit: 1000})
	return err
}

func (r *fleetRun) takeBackup(ctx context.Context) ([]Figure, error) {
	began := time.Now()
	r.backup = filepath.Join(r.work, "backup.db")
	if _, err := r.runCommand(ctx, r.server.dir, "backup", r.backup); err != nil {
		return nil, err
	}
	info, err := os.Stat(r.backup)
	if err != nil {
		return nil, err
	}
	return []Figure{elapsed("backup and its verification", began), {Name: "backup", Value: float64(info.Size()) / 1e6, Unit: "MB"}}, nil
}

func (r *fleetRun) measureRestart(ctx context.Context) error {
	return r.measureOutage(ctx, time.Minute, func() error { return nil })
}

func (r *fleetRun) measureRestore(ctx context.Context) error {
	if r.backup == "" {
		if _, err := r.takeBackup(ctx); err != nil {
			return err
		}
	}
	return r.measureOutage(ctx, 5*time.Minute, func() error {
		began := time.Now()
		if _, err := r.runCommand(ctx, r.server.dir, "restore", r.backup); err != nil {
			return err
		}
		r.record(elapsed("restore", began))
		return nil
	})
}

// measureOutage stops every replica under load, calls whileStopped, and measures the time from
// then until all hosts are served again.
func (r *fleetRun) measureOutage(ctx context.Context, target time.Duration, whileStopped func() error) error {
	return r.withMailAt(ctx, r.fleet.rate, new(load.Histogram), func() error {
		if err := backoff.Sleep(ctx, r.fleet.leadIn); err != nil {
			return err
		}
		if err := r.stopReplicas(); err != nil {
			return err
		}
		if err := whileStopped(); err != nil {
			return err
		}
		began, before := time.Now(), r.online.Counts()
		if err := r.startReplicas(ctx); err != nil {
			return err
		}
		r.online.RelayStarted()
		return r.measureCost(ctx, 0, func() error {
			if err := r.waitFor(ctx, "all hosts to connect", func(c fleet.Counts) bool { return c.Connected == int64(r.fleet.hosts) }); err != nil {
				return err
			}
			r.record(elapsed("all hosts connected", began))
			if err := r.waitFor(ctx, "all hosts to be served", r.allServed); err != nil {
				return err
			}
			served := elapsed("all hosts served", began)
			served.Limit = target.Seconds()
			r.record(served, Figure{Name: "receipts pushed again", Value: float64(r.online.Counts().Resent - before.Resent)})
			return nil
		})
	})
}
