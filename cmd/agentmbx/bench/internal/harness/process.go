package harness

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/bench/internal/fleet"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/server"
)

// The harness runs its own executable as every server except agentmbx.
const (
	childEnv   = "MBX_BENCH_CHILD"   // the server's name
	dirEnv     = "MBX_BENCH_DIR"     // its data directory
	profileEnv = "MBX_BENCH_PROFILE" // the file for its CPU profile

	profiledName = "profiled relay"
	readyPrefix  = "listening on " // precedes the URL in a server's output
)

// readyLine matches a server's URL, or the LAN address of a host's daemon.
var readyLine = regexp.MustCompile(readyPrefix + `(.+)|^ready: .*, LAN ([^,]+)`)

// RunChild runs a server and exits if the harness started this process. Otherwise it returns.
func RunChild(peers ...Peer) {
	for _, p := range slices.Concat(peers, []Peer{{Name: bareName, Serve: serveBare}, {Name: profiledName, Serve: serveProfiled}, {Name: delayName, Serve: serveDelay}}) {
		if p.Name == os.Getenv(childEnv) {
			exit(func(ctx context.Context) error {
				return p.Serve(ctx, os.Getenv(dirEnv), func(url string) { fmt.Println(readyPrefix + url) })
			})
		}
	}
}

// process is a running server.
type process struct {
	name, dir, url string
	cmd            *exec.Cmd
	output         bytes.Buffer // read only after reader.Wait
	reader         errgroup.Group
	client         Client

	// These are set for the first replica on PostgreSQL.
	others   []*process // the other replicas
	postgres *database
	dsn      string
}

// usage is CPU time.
type usage struct{ server, database time.Duration }

// cpuUsage returns the CPU time of the server with all its replicas, and of its database.
func (p *process) cpuUsage() (u usage, err error) {
	for _, replica := range p.replicas() {
		cpu, err := cpuOf(replica.pid())
		if err != nil {
			return u, err
		}
		u.server += cpu
	}
	if p.postgres != nil {
		u.database, err = p.postgres.cpuTime()
	}
	return u, err
}

// peakMemory returns the peak resident memory of the largest replica, in bytes.
func (p *process) peakMemory() (largest int64, err error) {
	for _, replica := range p.replicas() {
		_, peak, err := memoryOf(replica.pid())
		if err != nil {
			return 0, err
		}
		largest = max(largest, peak)
	}
	return largest, nil
}

func (p *process) replicas() []*process { return append([]*process{p}, p.others...) }

func (p *process) pid() int { return p.cmd.Process.Pid }

// newDir returns the name of a data directory for the next server.
func (b *bench) newDir() string { return filepath.Join(b.work, strconv.Itoa(len(b.running))) }

// startChild runs one of the servers that RunChild knows.
func (b *bench) startChild(ctx context.Context, name, dir string, env ...string) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return b.startProcess(ctx, name, dir, append(env, childEnv+"="+name, dirEnv+"="+dir, profileEnv+"="+b.profile), self)
}

// serverCommand applies -sync-delay. strace runs beside the server, so that signals and the
// figures for CPU and memory still concern the server itself.
func (b *bench) serverCommand(program string, args []string) *exec.Cmd {
	if b.syncDelay <= 0 {
		return exec.Command(program, args...)
	}
	const syncs = "fsync,fdatasync"
	return exec.Command("strace", append([]string{
		"--daemonize", "--follow-forks", "--seccomp-bpf", "--output=" + os.DevNull, "--trace=" + syncs,
		fmt.Sprintf("--inject=%s:delay_exit=%dus", syncs, b.syncDelay.Microseconds()), program,
	}, args...)...)
}

func (b *bench) describeSyncDelay() string {
	if b.syncDelay <= 0 {
		return ""
	}
	return fmt.Sprintf(", with %s added to each sync", b.syncDelay)
}

// startProcess runs a server or a host's daemon, and waits until it prints its address.
func (b *bench) startProcess(ctx context.Context, name, dir string, env []string, program string, args ...string) (*process, error) {
	p := &process{name: name, dir: dir, cmd: b.serverCommand(program, args)}
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.cmd.Env, p.cmd.Stderr = append(os.Environ(), env...), p.cmd.Stdout
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	b.running = append(b.running, p)
	defer p.reader.Go(func() error { // a full pipe would block the process
		_, err := p.output.ReadFrom(out)
		return err
	})
	ctx, cancel := context.WithTimeout(ctx, 90*time.Second)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = p.cmd.Process.Kill() })()
	lines := bufio.NewScanner(io.TeeReader(out, &p.output))
	for lines.Scan() {
		if match := readyLine.FindStringSubmatch(lines.Text()); match != nil {
			p.url = cmp.Or(match[1], match[2])
			return p, nil
		}
	}
	return nil, errors.Join(fmt.Errorf("%s did not start", name), lines.Err()) // stopAll adds its output
}

// outputOf runs cmd and returns its standard output. An error includes its standard error.
func outputOf(cmd *exec.Cmd) ([]byte, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", cmd, err, &stderr)
	}
	return out, nil
}

// stopAll stops every server and bucket, and removes its data.
func (b *bench) stopAll() error {
	errs := make([]error, len(b.running))
	for _, forwarders := range []bool{false, true} { // replicas need theirs until they have stopped
		var wg sync.WaitGroup
		for i, p := range b.running {
			if (p.name == delayName) == forwarders {
				wg.Go(func() { errs[i] = p.stop() })
			}
		}
		wg.Wait()
	}
	for _, s := range b.buckets {
		s.Close()
	}
	b.running, b.buckets = nil, nil
	if b.postgres != nil {
		errs = append(errs, b.postgres.dropAll())
	}
	return errors.Join(errs...)
}

func (p *process) stop() error { return errors.Join(p.terminate(), os.RemoveAll(p.dir)) }

// terminate stops the server, unless it has done so before, and keeps its data.
func (p *process) terminate() error {
	if p.cmd.ProcessState != nil {
		return nil
	}
	if p.client != nil {
		p.client.Close()
	}
	_ = p.cmd.Process.Signal(syscall.SIGTERM) // Wait reports a server that has already exited
	defer time.AfterFunc(time.Minute, func() { _ = p.cmd.Process.Kill() }).Stop()
	if failure := errors.Join(p.reader.Wait(), p.cmd.Wait()); failure != nil {
		return fmt.Errorf("%s: %w\n%s", p.name, failure, &p.output)
	}
	return nil
}

// liftedLimits returns the default limits with rates and quotas at their maximum, and
// the environment variables that set them.
func liftedLimits() (l relay.Limits, env []string) {
	l = relay.DefaultLimits()
	for _, f := range relay.LimitFields(&l) {
		switch f.Name {
		case "max_queue_items", "max_queue_bytes", "max_sender_items", "max_sender_bytes", "max_owner_items", "max_owner_bytes",
			"pushes_per_minute", "enrol_per_minute", "enrolments":
			*f.Value = f.Max
			env = append(env, fmt.Sprintf("MBX_RELAY_LIMIT_%s=%d", strings.ToUpper(f.Name), f.Max))
		}
	}
	return l, env
}

// serveProfiled runs the relay's packages under the CPU profiler.
func serveProfiled(ctx context.Context, dir string, ready func(string)) (err error) {
	key, st, err := fleet.OpenStore(ctx, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, st.Close()) }()
	limits, _ := liftedLimits()
	r, err := relay.New(ctx, relay.Options{Store: st, Key: key, Version: "bench", Limits: limits, Authority: authority.HostKey{}})
	if err != nil {
		return err
	}
	f, err := os.Create(os.Getenv(profileEnv))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if err := pprof.StartCPUProfile(f); err != nil {
		return err
	}
	defer pprof.StopCPUProfile()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	ready("http://" + l.Addr().String())
	return server.New(server.Options{Relay: r.Relay}).Serve(ctx, l)
}
