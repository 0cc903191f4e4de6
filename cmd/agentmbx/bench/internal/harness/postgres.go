package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
)

const (
	delayName = "delaying forwarder"
	socketEnv = "MBX_BENCH_SOCKET" // where the forwarder connects
	delayEnv  = "MBX_BENCH_DELAY"  // what it adds to a round trip
)

// database is a PostgreSQL server with default settings on loopback TCP.
type database struct {
	*postgrestest.Server
	address string
	names   []string // of the current row's databases
}

func (b *bench) startPostgres() error {
	server, address, err := postgrestest.Launch(filepath.Dir(b.work), nil)
	if err != nil {
		return err
	}
	b.postgres = &database{Server: server, address: address}
	b.report.addNote(fmt.Sprintf("PostgreSQL %d has its default settings, uses the same disk and cores, and is reached over loopback TCP.", server.Version()))
	return nil
}

// createDatabase creates an empty database.
func (d *database) createDatabase(ctx context.Context) (dsn string, err error) {
	name, dsn, err := d.OwnedDatabase(ctx)
	if err != nil {
		return "", err
	}
	d.names = append(d.names, name)
	return postgrestest.At(d.address, dsn), nil
}

// dropAll drops a row's databases, so that the server does not vacuum them during the next.
func (d *database) dropAll() error {
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, d.AdminDSN("postgres"))
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	for ; len(d.names) > 0 && err == nil; d.names = d.names[1:] {
		_, err = conn.Exec(ctx, "DROP DATABASE "+d.names[0]+" WITH (FORCE)")
	}
	return err
}

// cpuTime returns the CPU time of all of the server's processes.
func (d *database) cpuTime() (time.Duration, error) {
	pid, err := d.PID()
	if err != nil {
		return 0, err
	}
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", pid))
	if err != nil {
		return 0, err
	}
	var sum time.Duration
	for child := range strings.FieldsSeq(string(children)) {
		n, _ := strconv.Atoi(child)
		cpu, _ := cpuOf(n) // a child that has ended counts in its parent
		sum += cpu
	}
	cpu, err := cpuOf(pid)
	return sum + cpu, err
}

// delayedDSN returns a DSN whose round trips take longer by delay, and reports the measured delay.
func (b *bench) delayedDSN(ctx context.Context, dsn string, delay time.Duration) (string, error) {
	forwarder, err := b.startChild(ctx, delayName, b.newDir(), socketEnv+"="+b.postgres.Socket(), delayEnv+"="+delay.String())
	if err != nil {
		return "", err
	}
	slow := postgrestest.At(forwarder.url, dsn)
	without, errWithout := roundTrip(ctx, dsn)
	with, err := roundTrip(ctx, slow)
	if err = errors.Join(errWithout, err); err != nil {
		return "", err
	}
	if !b.delayNoted {
		b.delayNoted = true
		b.report.addNote(fmt.Sprintf("The +%.0f ms replicas connect through a delaying forwarder, which also shares the cores. It raises the median round trip from %.2f to %.2f ms.", millis(delay), millis(without), millis(with)))
	}
	return slow, nil
}

// roundTrip returns the median time of an empty query.
func roundTrip(ctx context.Context, dsn string) (time.Duration, error) {
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return 0, err
	}
	defer conn.Close(ctx)
	var times load.Histogram
	for range 100 {
		began := time.Now()
		if err := conn.Ping(ctx); err != nil {
			return 0, err
		}
		times.Add(time.Since(began))
	}
	return times.Quantile(0.5), nil
}

// serveDelay runs the forwarder in a process of its own, because it blocks threads.
func serveDelay(ctx context.Context, _ string, ready func(string)) error {
	delay, err := time.ParseDuration(os.Getenv(delayEnv))
	if err != nil {
		return err
	}
	// Each delayed request keeps one of Go's processors. With two, requests would queue here from about 1,000 a second.
	runtime.GOMAXPROCS(64)
	f, err := postgrestest.NewForwarder(os.Getenv(socketEnv))
	if err != nil {
		return err
	}
	defer f.Close()
	f.SetDelay(delay)
	ready(f.Address())
	<-ctx.Done()
	return nil
}
