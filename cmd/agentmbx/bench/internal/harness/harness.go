// Package harness compares the relay with other servers under the same load. With -hosts,
// it measures how long an agent waits for a message from another host. With -fleet, it
// measures a relay that has many hosts and weeks of history. With -backups, it measures
// backups, drills and restores of that relay's store. With -bucket, it measures the cost of
// keeping waiting mail in a bucket. With -searches, it measures an operator's searches of the fleet's store.
//
// Every server is a child process with its data on a real disk. The servers of a row
// take turns in each round, and a ratio is the median of the same-round ratios,
// because the speed of a shared machine drifts.
//
// A run fails if a server rejects an item or stores fewer items than it acknowledged.
// It never fails because of timing.
package harness

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
)

// A Peer is a third-party server to compare the relay with.
type Peer struct {
	Name         string
	SingleSender bool   // include it in the row with one sender
	Note         string // how it is configured, printed below the table

	// Serve runs the server in a child process until ctx is done. It calls ready
	// with the server's URL once it accepts connections.
	Serve func(ctx context.Context, dir string, ready func(url string)) error
	// Connect returns a client for the given number of senders.
	Connect func(ctx context.Context, url string, senders int, mail *load.Mail) (Client, error)
	// Converse, if set, prepares the server for a conversation through its command-line tool.
	Converse func(ctx context.Context, url string, cli Tool) (Messenger, error)
}

// A Client puts load on one server.
type Client interface {
	// Push sends n new items and returns when the server has acknowledged all of them.
	// Calls for different senders are concurrent.
	Push(ctx context.Context, sender, n int) error
	// Collect returns the number of items stored since the previous call, and removes them.
	Collect(ctx context.Context) (int64, error)
	Close()
}

// Main runs the command and exits.
func Main(peers ...Peer) {
	RunChild(peers...)
	debug.SetGCPercent(400) // the clients have a small heap and would collect it constantly
	exit(func(ctx context.Context) error { return Run(ctx, os.Args[1:], os.Stdout, os.Stderr, peers...) })
}

// exit runs f until it returns or a signal arrives, then ends the process.
func exit(f func(context.Context) error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal kills the process
	if err := f(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

type options struct {
	quick, json, presign bool
	replicas             bool // compare PostgreSQL with SQLite
	hosts                bool // measure turns between two hosts
	backups              bool // measure backups, drills and restores
	bucket               bool // measure relays that have a bucket
	searches             bool // measure searches of the admin CLI
	fleet                fleetOptions
	peerCLI              string
	rounds               int
	window, idle         time.Duration
	overload, syncDelay  time.Duration
	only, dir            string
	binary, other        string
	body                 int
	profile              string
	profileBatch         int

	senders     int
	batch       int // items per request in the batch rows
	depth, page int // items in a deep queue, and in one pull
	storedHosts int // hosts in the full store
	storedItems int
	polls       int
	waiting     int // items in each queue before a recovery

	roundTurns            int
	shortTurns, longTurns int           // in the conversations without pauses
	pause                 time.Duration // ample for a waiting command to start
	settle                time.Duration // ample for a daemon to send its last receipts
}

func parseOptions(args []string) (options, error) {
	o := options{senders: 16, batch: 100, depth: 9000, page: 500, storedHosts: 100_000, storedItems: 1_000_000, polls: 5000, waiting: 5000}
	o.roundTurns, o.shortTurns, o.pause, o.settle = 20, 40, 300*time.Millisecond, 5*time.Second
	f := flag.NewFlagSet("bench", flag.ExitOnError)
	f.BoolVar(&o.quick, "quick", false, "check the benchmark in a few seconds, with sizes too small to measure anything")
	f.BoolVar(&o.json, "json", false, "print JSON instead of Markdown")
	f.BoolVar(&o.replicas, "replicas", false, "compare replicas on PostgreSQL, which must be installed, with SQLite")
	f.BoolVar(&o.hosts, "hosts", false, "measure the turns of a conversation between two hosts, and an idle daemon")
	f.BoolVar(&o.backups, "backups", false, "compare backups, drills and restores with -other and sqlite3; -fleet-hosts, -fleet-days, -fleet-cache and -fleet-timeout apply")
	f.BoolVar(&o.bucket, "bucket", false, "measure pushes, a fleet and a recovery with a bucket; the -fleet-… flags apply")
	f.BoolVar(&o.searches, "searches", false, "compare searches of messages, items and hosts with -other; -fleet-hosts, -fleet-days and -fleet-cache apply")
	o.fleet.bindFlags(f)
	f.StringVar(&o.peerCLI, "peer-cli", "", "with -hosts, the `binary` of the NATS CLI to compare with")
	f.IntVar(&o.longTurns, "turns", 400, "with -hosts, turns in the long conversation; the default exhausts the relay's rate limit")
	f.IntVar(&o.rounds, "rounds", 5, "rounds per row")
	f.DurationVar(&o.window, "window", 1500*time.Millisecond, "measured load per server and round")
	f.DurationVar(&o.idle, "idle", 10*time.Second, "how long to watch idle long polls, an idle daemon or an idle fleet")
	f.DurationVar(&o.syncDelay, "sync-delay", 0, "time to add to each sync of a relay, a daemon or NATS, as on a network volume (requires strace)")
	f.DurationVar(&o.overload, "overload", time.Minute, "how long the memory row loads each relay")
	f.StringVar(&o.only, "only", "", "comma-separated `rows` to measure: "+strings.Join(rowNames(rows), ", ")+"; with -replicas: "+strings.Join(rowNames(replicaRows), ", ")+"; with -hosts: "+strings.Join(rowNames(hostRows), ", ")+"; with -fleet: "+strings.Join(rowNames(fleetRows), ", ")+"; with -bucket: "+strings.Join(rowNames(bucketRows), ", ")+" (default all)")
	f.StringVar(&o.dir, "dir", "", "`directory` on the disk to measure (default: in the user's cache directory, or /var/tmp with -replicas)")
	f.StringVar(&o.binary, "bin", "", "agentmbx `binary` to measure (default: build this tree)")
	f.StringVar(&o.other, "other", "", "earlier agentmbx `binary` to measure in the same rounds")
	f.BoolVar(&o.presign, "presign", false, "sign pushes before each round, leaving more CPU time for the server")
	f.IntVar(&o.body, "body", 500, "`bytes` of text per item; 500 makes a sealed item of about 2 KiB")
	f.StringVar(&o.profile, "profile", "", "instead of the table, write a CPU profile of this tree's relay under load to `file`")
	f.IntVar(&o.profileBatch, "profile-batch", 100, "items per request with -profile")
	_ = f.Parse(args) // exits on error
	if o.quick {
		o.rounds, o.window, o.idle, o.overload = 1, 20*time.Millisecond, 50*time.Millisecond, 200*time.Millisecond
		o.senders, o.batch, o.depth, o.page, o.storedHosts, o.storedItems, o.polls = 2, 5, 20, 5, 50, 200, 12
		o.roundTurns, o.shortTurns, o.longTurns, o.pause, o.settle = 2, 2, 3, time.Millisecond, 0
		o.waiting = 10
		o.fleet.shrink()
	}
	if o.rounds < 1 || o.window <= 0 || o.idle <= 0 || o.overload <= 0 || o.body < 1 || o.profileBatch < 1 || o.longTurns < 1 {
		return o, errors.New("-rounds, -window, -idle, -overload, -body, -turns and -profile-batch must be positive")
	}
	if o.hosts {
		if o.replicas || o.presign || o.profile != "" {
			return o, errors.New("-hosts cannot be combined with -replicas, -presign or -profile")
		}
	}
	if o.fleet.enabled {
		if o.hosts || o.presign || o.other != "" || o.profile != "" {
			return o, errors.New("-fleet cannot be combined with -hosts, -presign, -other or -profile")
		}
	}
	if o.backups {
		if o.fleet.enabled || o.hosts || o.replicas || o.presign || o.profile != "" || o.only != "" {
			return o, errors.New("-backups cannot be combined with -fleet, -hosts, -replicas, -presign, -profile or -only")
		}
	}
	if o.bucket {
		if o.fleet.enabled || o.backups || o.hosts || o.replicas || o.presign || o.profile != "" {
			return o, errors.New("-bucket cannot be combined with -fleet, -backups, -hosts, -replicas, -presign or -profile")
		}
		o.senders = 20 // so that a tenth of the targets can be offline
	}
	if o.searches {
		if o.fleet.enabled || o.backups || o.bucket || o.hosts || o.replicas || o.presign || o.profile != "" || o.only != "" {
			return o, errors.New("-searches cannot be combined with -fleet, -backups, -bucket, -hosts, -replicas, -presign, -profile or -only")
		}
	}
	if o.fleet.enabled || o.backups || o.bucket || o.searches {
		if err := o.fleet.validate(); err != nil {
			return o, err
		}
	}
	if o.replicas {
		if o.presign || o.other != "" || o.profile != "" {
			return o, errors.New("-replicas cannot be combined with -presign, -other or -profile")
		}
		o.dir = cmp.Or(o.dir, "/var/tmp") // PostgreSQL may run as another user
	}
	for name := range strings.SplitSeq(o.only, ",") {
		if name != "" && !slices.Contains(rowNames(o.selectedRows()), name) {
			return o, fmt.Errorf("unknown row %q: choose from %s", name, strings.Join(rowNames(o.selectedRows()), ", "))
		}
	}
	return o, nil
}

func (o options) selectedRows() []row {
	if o.fleet.enabled {
		return fleetRows
	}
	if o.bucket {
		return bucketRows
	}
	if o.hosts {
		return hostRows
	}
	if o.replicas {
		return replicaRows
	}
	return rows
}

func (o options) selects(r row) bool {
	return o.only == "" || slices.Contains(strings.Split(o.only, ","), r.name)
}

// bench is the state of one run.
type bench struct {
	options
	peers    []Peer
	progress io.Writer
	work     string // holds the servers' data
	from, to []*load.Host
	mail     *load.Mail
	running  []*process
	buckets  []*bucket
	postgres *database // nil without -replicas
	fleetRun *fleetRun // nil without -fleet
	report   Report

	delayNoted bool
}

// Run measures the rows that args select and writes the report to out. The calling
// program must call RunChild with the same peers when it starts.
func Run(ctx context.Context, args []string, out, progress io.Writer, peers ...Peer) (err error) {
	b := &bench{peers: peers, progress: progress}
	if b.options, err = parseOptions(args); err != nil {
		return err
	}
	if b.work, err = workDir(b.dir); err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, b.stopAll(), os.RemoveAll(b.work))
		if b.postgres != nil {
			err = errors.Join(err, b.postgres.Close())
		}
	}()
	if err := b.prepareRun(ctx); err != nil {
		return err
	}
	switch {
	case b.profile != "":
		err = b.takeProfile(ctx)
	case b.backups:
		err = b.measureBackups(ctx)
	case b.searches:
		err = b.measureSearches(ctx)
	case b.fleet.enabled:
		err = b.measureFleet(ctx)
	default:
		err = b.measureRows(ctx)
	}
	if err != nil {
		return err
	}
	return b.report.write(out, b.json)
}

func (b *bench) prepareRun(ctx context.Context) error {
	disk, err := diskOf(b.work)
	if err != nil {
		return err
	}
	if disk.memory && !b.quick {
		return fmt.Errorf("%s is in memory (%s), where a sync costs nothing: set -dir to a directory on a disk", b.work, disk.fs)
	}
	if b.from, err = load.NewHosts("sender-", b.senders); err != nil {
		return err
	}
	if b.to, err = load.NewHosts("target-", b.senders); err != nil {
		return err
	}
	if b.mail, err = load.NewMail(b.from[0], b.to[0], b.body); err != nil {
		return err
	}
	b.report = Report{
		Machine: machine(disk) + b.describeSyncDelay(), Senders: b.senders, ItemBytes: b.mail.Size(), Rounds: b.rounds,
		WindowS: b.window.Seconds(), Presigned: b.presign, Quick: b.quick, Replicas: b.replicas,
	}
	if b.replicas {
		if err := b.startPostgres(); err != nil {
			return err
		}
	}
	if b.binary != "" {
		return nil
	}
	b.binary = filepath.Join(b.work, "agentmbx")
	return buildRelay(ctx, b.binary)
}

// buildRelay builds agentmbx in the product's module, which may not be the current one.
func buildRelay(ctx context.Context, binary string) error {
	root, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "github.com/agentmbx/agentmbx").Output()
	if err != nil {
		return fmt.Errorf("find the relay's source: %w: run in the repository, or set -bin", err)
	}
	build := exec.CommandContext(ctx, "go", "build", "-trimpath", "-o", binary, "./cmd/agentmbx")
	build.Dir, build.Env = strings.TrimSpace(string(root)), append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build the relay: %w\n%s", err, out)
	}
	return nil
}

func (b *bench) measureRows(ctx context.Context) error {
	for _, row := range b.selectedRows() {
		if !b.selects(row) {
			continue
		}
		began := time.Now()
		if err := errors.Join(row.measure(b, ctx), b.stopAll()); err != nil {
			return fmt.Errorf("row %s: %w", row.name, err)
		}
		fmt.Fprintf(b.progress, "row %s took %.1f s\n", row.name, time.Since(began).Seconds())
	}
	return nil
}

// workDir creates a temporary directory in parent, or in the user's cache directory.
// The system's temporary directory is often in memory.
func workDir(parent string) (dir string, err error) {
	if parent == "" {
		if parent, err = os.UserCacheDir(); err != nil {
			return "", fmt.Errorf("%w: set -dir", err)
		}
	}
	if parent, err = filepath.Abs(parent); err != nil {
		return "", err
	}
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return "", err
	}
	return os.MkdirTemp(parent, "agentmbx-bench-")
}
