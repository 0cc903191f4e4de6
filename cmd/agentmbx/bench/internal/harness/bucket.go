package harness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"filippo.io/age"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/bench/internal/fleet"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// bucketRows measure what it costs to keep backups and waiting mail in a bucket.
var bucketRows = []row{
	{"offline", (*bench).measureOfflinePushes},
	{"fleet", (*bench).compareFleets},
	{"compression", (*bench).measureCompression},
	{"recovery", func(b *bench, ctx context.Context) error { return b.measureRecovery(ctx, 0) }},
	{"slow-recovery", func(b *bench, ctx context.Context) error { return b.measureRecovery(ctx, 100*time.Millisecond) }},
}

// bucket is an S3 server in this process's memory, for one relay.
type bucket struct {
	*httptest.Server
	env          []string // the relay's settings, with encryption
	delay        atomic.Int64
	sendRate     *rate.Limiter // of all responses together, in bytes a second
	mailRequests atomic.Int64  // under FINGERPRINT-mail/
}

// sendBurst is the most bytes that a bucket with a limited rate sends at once.
const sendBurst = 256 << 10

// pacedResponse writes no faster than its limiter allows.
type pacedResponse struct {
	http.ResponseWriter
	limiter *rate.Limiter
}

func (w pacedResponse) Write(p []byte) (written int, err error) {
	for part := range slices.Chunk(p, sendBurst) {
		time.Sleep(w.limiter.ReserveN(time.Now(), len(part)).Delay())
		n, err := w.ResponseWriter.Write(part)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

// startBucket returns an empty bucket, which stopAll closes.
func (b *bench) startBucket() (*bucket, error) {
	backend := s3mem.New()
	//lint:ignore SA1019 the benchmark uses the default kind of key
	id, err := age.GenerateX25519Identity()
	if err := errors.Join(err, backend.CreateBucket("bench")); err != nil {
		return nil, err
	}
	s, s3 := &bucket{sendRate: rate.NewLimiter(rate.Inf, sendBurst)}, gofakes3.New(backend).Server()
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path+r.URL.Query().Get("prefix"), "-mail/") {
			s.mailRequests.Add(1)
		}
		time.Sleep(time.Duration(s.delay.Load()))
		s3.ServeHTTP(pacedResponse{w, s.sendRate}, r)
	}))
	s.env = []string{
		"MBX_BACKUP_URL=s3://bench/relay", "AWS_ENDPOINT_URL=" + s.URL, "AWS_DEFAULT_REGION=auto", "AWS_S3_URL_STYLE=path",
		"AWS_ACCESS_KEY_ID=bench", "AWS_SECRET_ACCESS_KEY=not-checked",
		"MBX_BACKUP_AGE_RECIPIENT=" + id.Recipient().String(), "MBX_BACKUP_AGE_IDENTITY=" + id.String(),
	}
	b.buckets = append(b.buckets, s)
	return s, nil
}

// binaries returns the binary to measure, and then the earlier one if there is one.
func (b *bench) binaries() []string {
	return slices.DeleteFunc([]string{b.binary, b.other}, func(path string) bool { return path == "" })
}

func (b *bench) measureOfflinePushes(ctx context.Context) error {
	var entries []entry
	for _, binary := range b.binaries() {
		s, err := b.startBucket()
		if err != nil {
			return err
		}
		p, c, err := b.startRelay(ctx, filepath.Base(binary), binary, s.env...)
		if err != nil {
			return err
		}
		entries = append(entries, entry{p.name, p, func(ctx context.Context) (sample, error) { return c.pushWhileCollecting(ctx, p) }})
	}
	err := b.compareEntries(ctx, "push, a tenth offline", entries)
	for i, e := range entries {
		b.report.addNote(fmt.Sprintf("With a tenth offline, %s made %d bucket requests for mail.", e.name, b.buckets[i].mailRequests.Load()))
	}
	return err
}

// pushWhileCollecting is a round of single pushes in which nine tenths of the targets are online. It then
// empties every queue, so that no upload falls into another relay's round.
func (c *relayClient) pushWhileCollecting(ctx context.Context, p *process) (sample, error) {
	online, leave := context.WithCancel(ctx)
	var hosts errgroup.Group
	var collected atomic.Int64
	for _, h := range c.to[len(c.to)/10:] {
		hosts.Go(func() error {
			for after := int64(0); ; {
				page, err := c.api.Pull(online, caller(h), client.PageQuery{After: after, Limit: c.page, Epoch: c.epoch, Wait: fleet.PollWait})
				switch {
				case online.Err() != nil:
					return nil
				case err != nil:
					return err
				case len(page.Items) == 0:
					continue
				}
				after = page.LastSeq
				acked, err := c.api.Ack(ctx, caller(h), c.epoch, after)
				if err != nil {
					return err
				}
				collected.Add(acked.Deleted)
			}
		})
	}
	plan, limit := c.closedLoop(c.senders)
	s, err := drive(ctx, p, plan, limit, 1, func(sender int) error { return c.Push(ctx, sender, 1) })
	leave()
	if err := errors.Join(err, hosts.Wait()); err != nil {
		return s, err
	}
	waiting, err := c.Collect(ctx)
	s.stored = collected.Load() + waiting
	return s, err
}

const (
	mailRequestsFigure = "bucket requests for mail"
	phaseMemoryFigure  = "peak memory in the phase"
)

// watchBucket returns a function that records the figures of a phase. It samples memory, because the
// kernel's peak is that of the first backup to the bucket, which precedes the phases.
func (r *fleetRun) watchBucket() (end func()) {
	requests := &r.buckets[0].mailRequests
	before, ended, peak := requests.Load(), make(chan struct{}), make(chan int64)
	go func() { peak <- samplePeak(ended, []int{r.server.pid()}) }()
	return func() {
		close(ended)
		r.record(Figure{Name: mailRequestsFigure, Value: float64(requests.Load() - before)}, Figure{Name: phaseMemoryFigure, Value: float64(<-peak >> 20), Unit: "MiB"})
	}
}

// compareFleets lets the binaries take turns in the idle and load phases of -fleet.
func (b *bench) compareFleets(ctx context.Context) error {
	r := &fleetRun{bench: b, phase: "seed"}
	seeded, err := r.seedStore(ctx)
	if err != nil {
		return err
	}
	binaries := b.binaries()
	figures := make([][]map[string]Figure, len(binaries)) // by binary and round
	for round := range b.rounds {
		for turn := range binaries {
			i := (round + turn) % len(binaries)
			fmt.Fprintf(b.progress, "round %d, %s\n", round+1, filepath.Base(binaries[i]))
			measured, err := b.runFleet(ctx, binaries[i], filepath.Dir(seeded))
			if err != nil {
				return fmt.Errorf("%s: %w", binaries[i], err)
			}
			figures[i] = append(figures[i], measured)
		}
	}
	for _, name := range []string{
		"load: delivery p99", "load: peak memory", "load: " + phaseMemoryFigure, "load: relay", "load: messages sent",
		"idle: " + mailRequestsFigure, "load: " + mailRequestsFigure,
	} {
		for i, rounds := range figures {
			for round, measured := range rounds {
				f := measured[name]
				f.Phase = fmt.Sprintf("%s, %s, round %d", f.Phase, filepath.Base(binaries[i]), round+1)
				b.report.Fleet = append(b.report.Fleet, f)
			}
		}
	}
	return nil
}

// runFleet returns the figures of one binary with a new bucket, by "phase: name".
func (b *bench) runFleet(ctx context.Context, binary, cache string) (_ map[string]Figure, err error) {
	run := &bench{options: b.options, progress: b.progress}
	run.binary, run.only, run.fleet.cache = binary, "idle,load", cache
	if run.work, err = os.MkdirTemp(b.work, "fleet"); err != nil {
		return nil, err
	}
	if err := errors.Join(run.measureFleet(ctx), run.stopAll(), os.RemoveAll(run.work)); err != nil {
		return nil, err
	}
	figures := map[string]Figure{}
	for _, f := range run.report.Fleet {
		figures[f.Phase+": "+f.Name] = f
	}
	for _, note := range run.report.Notes {
		b.report.addNote(note)
	}
	return figures, nil
}

// measureRecovery kills a relay whose waiting mail is newer than its backup, and starts it in an empty
// folder. delay is added to each bucket request from then on.
func (b *bench) measureRecovery(ctx context.Context, delay time.Duration) error {
	s, err := b.startBucket()
	key, keyErr := wire.GenerateKey()
	if err := errors.Join(err, keyErr); err != nil {
		return err
	}
	env := slices.Concat(s.env, []string{"MBX_RELAY_KEY=" + key.Seed(), "MBX_RELAY_RESTORE_IF_EMPTY=true", fmt.Sprintf("MBX_RELAY_MEMORY=%dMiB", fleetMemoryMiB)})
	if err := b.fillAndKill(ctx, env); err != nil {
		return err
	}
	s.delay.Store(int64(delay))
	r := &fleetRun{bench: b, phase: fmt.Sprintf("recovery, %d ms a request", delay.Milliseconds())}
	began, requests := time.Now(), s.mailRequests.Load()
	p, err := b.startServer(ctx, "recovered relay", b.binary, env...)
	if err != nil {
		return err
	}
	r.record(elapsed("serving", began), Figure{Name: mailRequestsFigure, Value: float64(s.mailRequests.Load() - requests)})
	used, err := p.cpuUsage()
	if err := errors.Join(err, b.awaitMailCopy(ctx, p, env)); err != nil {
		return err
	}
	r.record(Figure{Name: "CPU time until serving", Value: used.server.Seconds(), Unit: "s"}, elapsed("mail uploaded again", began))
	peak, err := p.peakMemory()
	if err != nil {
		return err
	}
	c, err := b.connectRelay(ctx, p)
	if err != nil {
		return err
	}
	n, err := c.Collect(ctx)
	r.record(Figure{Name: "peak memory", Value: float64(peak >> 20), Unit: "MiB", Limit: fleetMemoryMiB}, Figure{Name: "items recovered", Value: float64(n)})
	if pushed := int64(b.waiting * b.senders); err == nil && n != pushed {
		return fmt.Errorf("the relay accepted %d items and recovered %d", pushed, n)
	}
	return err
}

// fillAndKill runs a relay until its bucket has a backup without mail, and then b.waiting items for each target.
func (b *bench) fillAndKill(ctx context.Context, env []string) error {
	p, c, err := b.startRelay(ctx, "relay", b.binary, env...)
	if err != nil {
		return err
	}
	if _, err := outputOf(b.relayCommand(ctx, p, env, "backup")); err != nil {
		return err
	}
	if err := c.fillQueues(ctx, b.senders, b.waiting); err != nil {
		return err
	}
	if err := b.awaitMailCopy(ctx, p, env); err != nil {
		return err
	}
	c.Close()
	if err := errors.Join(p.cmd.Process.Kill(), p.reader.Wait()); err != nil {
		return err
	}
	if err := p.cmd.Wait(); !errors.As(err, new(*exec.ExitError)) {
		return err
	}
	return os.RemoveAll(p.dir)
}

func (b *bench) relayCommand(ctx context.Context, p *process, env []string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, b.binary, slices.Concat([]string{"relay"}, args, []string{"--store-dir", p.dir})...)
	cmd.Env = append(os.Environ(), env...)
	return cmd
}

// awaitMailCopy waits until the bucket has all the mail that is waiting now.
func (b *bench) awaitMailCopy(ctx context.Context, p *process, env []string) error {
	ctx, cancel := context.WithTimeout(ctx, b.fleet.timeout)
	defer cancel()
	for began := time.Now(); ; {
		out, err := outputOf(b.relayCommand(ctx, p, env, "status", "--json"))
		if err != nil {
			return err
		}
		var status struct {
			Relay struct {
				Offsite struct {
					Mail struct {
						Through time.Time `json:"copied_through"`
					} `json:"waiting_mail"`
				}
			}
		}
		if err := json.Unmarshal(out, &status); err != nil {
			return fmt.Errorf("parse the relay's status: %w", err)
		}
		if status.Relay.Offsite.Mail.Through.After(began) {
			return nil
		}
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return fmt.Errorf("wait for the bucket to have the waiting mail: %w", err)
		}
	}
}
