package load

import (
	"context"
	"net/netip"
	"time"

	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// DefaultURL is where a relay listens that was told nothing.
const DefaultURL = "http://127.0.0.1:7374"

// Bounds of a load.
const (
	MaxHosts    = 1000 // senders, and targets
	MaxBatch    = 10_000
	MaxBacklog  = 1_000_000
	MaxDuration = 24 * time.Hour
	MinRate     = 0.01 // items a second
	MaxRate     = 1_000_000
)

// Config is the load that is asked for. Zero fields at the end have defaults.
type Config struct {
	URL              string
	Senders, Targets int
	Size             int           // bytes of a body, before it is sealed
	Duration         time.Duration // of the sending, after the warm-up; 0 with Items: until they are sent
	Warmup           time.Duration // load before it, verified and not measured
	Items            int64         // to send in all; 0: as many as Duration takes
	Batch            int           // items in a push
	Rate             float64       // items a second in all, whatever the answers; 0: each push follows the one before
	Backlog          int           // items under way to one target at most; 0: 1000, or as many as the relay's limits let wait
	Remote           bool          // the relay may be another machine's: whoever asks runs it

	Timeout  time.Duration  // of one call; 15 s
	Drain    time.Duration  // to get the last answers and to empty the queues; 30 s
	GiveUp   time.Duration  // the relay may be away; 1 min
	Enrol    time.Duration  // the relay's rate of enrolments may cost; 15 min
	Interval time.Duration  // between calls of Show; 1 s
	Say      func(string)   // takes lines for people; may be nil
	Show     func(Progress) // may be nil
	Resolver Resolver       // nil means the system's
	// Pause waits; nil means a timer. It returns the error of a context that ends first.
	Pause func(ctx context.Context, d time.Duration) error
}

// A Resolver finds the addresses of a name; *net.Resolver is one.
type Resolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// checked fills in defaults and returns *AskError for what is out of bounds.
func (c Config) checked() (Config, error) {
	url, err := relayclient.ParseURL(c.URL)
	if err != nil {
		return c, ask("--url: %v", err)
	}
	c.URL = url
	switch {
	case c.Senders < 1 || c.Senders > MaxHosts:
		return c, ask("--senders %d is out of bounds: 1 to %d", c.Senders, MaxHosts)
	case c.Targets < 1 || c.Targets > MaxHosts:
		return c, ask("--targets %d is out of bounds: 1 to %d", c.Targets, MaxHosts)
	case c.Size < 1 || c.Size > wire.MaxPlainBody:
		return c, ask("--size %d is out of bounds: 1 to %d bytes", c.Size, wire.MaxPlainBody)
	case c.Items < 0:
		return c, ask("--items %d is out of bounds: 1 or more, or 0 for no number", c.Items)
	case c.Items == 0 && c.Duration == 0:
		return c, ask("say how long: --duration or --items")
	case c.Duration != 0 && (c.Duration < time.Second || c.Duration > MaxDuration):
		return c, ask("--duration %s is out of bounds: 1s to 24h", c.Duration)
	case c.Warmup < 0 || c.Warmup > time.Hour:
		return c, ask("--warmup %s is out of bounds: 0s to 1h", c.Warmup)
	case c.Warmup > 0 && c.Items > 0:
		return c, ask("--warmup goes with --duration, not with --items")
	case c.Batch < 1 || c.Batch > MaxBatch:
		return c, ask("--batch %d is out of bounds: 1 to %d", c.Batch, MaxBatch)
	case c.Rate != 0 && !(c.Rate >= MinRate && c.Rate <= MaxRate):
		return c, ask("--rate %g is out of bounds: %g to %d items a second, or 0 for none", c.Rate, MinRate, MaxRate)
	case c.Backlog < 0 || c.Backlog > MaxBacklog:
		return c, ask("--backlog %d is out of bounds: 1 to %d, or 0 to choose", c.Backlog, MaxBacklog)
	case c.Backlog > 0 && c.Backlog < c.Batch:
		return c, ask("--backlog %d is less than --batch %d", c.Backlog, c.Batch)
	}
	for _, d := range []struct {
		v    *time.Duration
		zero time.Duration
	}{
		{&c.Timeout, 15 * time.Second}, {&c.Drain, 30 * time.Second}, {&c.GiveUp, time.Minute},
		{&c.Enrol, 15 * time.Minute}, {&c.Interval, time.Second},
	} {
		if *d.v == 0 {
			*d.v = d.zero
		}
	}
	if c.Say == nil {
		c.Say = func(string) {}
	}
	if c.Pause == nil {
		c.Pause = backoff.Sleep
	}
	return c, nil
}
