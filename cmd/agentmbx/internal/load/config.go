package load

import (
	"cmp"
	"context"
	"net/netip"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// DefaultURL is the address of a relay with default settings.
const DefaultURL = "http://127.0.0.1:7374"

// Limits on a Config.
const (
	MaxHosts    = 1000 // applies to senders and targets separately
	MaxBatch    = 10_000
	MaxBacklog  = 1_000_000
	MaxDuration = 24 * time.Hour
	MinRate     = 0.01 // items per second
	MaxRate     = 1_000_000
)

// Config describes a load test. The fields from Timeout on are optional.
type Config struct {
	URL              string
	Senders, Targets int
	Size             int           // bytes of a body, before it is sealed
	Duration         time.Duration // sending time after the warm-up; 0 with Items means until all are sent
	Warmup           time.Duration // initial load that is verified but not measured
	Items            int64         // total to send; 0 means no limit
	Batch            int           // items in a push
	Rate             float64       // total items per second; 0 sends each push after the previous response
	Backlog          int           // maximum unacknowledged items per target; 0 means 1000, or the relay's quota if lower
	Remote           bool          // allow a relay on another machine
	ProxyRetries     bool          // a proxy may send a request twice, so a first attempt can get a repeat's response

	Timeout  time.Duration  // per request; default 15 s
	Drain    time.Duration  // to wait for the last responses, and again to empty the queues; default 30 s
	GiveUp   time.Duration  // how long to retry a request; default 1 min
	Enrol    time.Duration  // how long to wait for the enrolment rate limit; default 15 min
	Interval time.Duration  // between calls of Show; default 1 s
	Say      func(string)   // receives status messages; may be nil
	Show     func(Progress) // may be nil
	Resolver Resolver       // nil means the system's resolver
	// Pause waits for d, or returns ctx's error if ctx ends first. If it is nil, a timer is used.
	Pause func(ctx context.Context, d time.Duration) error
}

// A Resolver looks up the addresses of a host name. *net.Resolver implements it.
type Resolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// validated returns c with defaults filled in, or a *ConfigError if a value is out of range.
func (c Config) validated() (Config, error) {
	url, err := client.ParseURL(c.URL)
	if err != nil {
		return c, configErrorf("--url: %v", err)
	}
	c.URL = url
	switch {
	case c.Senders < 1 || c.Senders > MaxHosts:
		return c, configErrorf("--senders %d is out of range: use 1 to %d", c.Senders, MaxHosts)
	case c.Targets < 1 || c.Targets > MaxHosts:
		return c, configErrorf("--targets %d is out of range: use 1 to %d", c.Targets, MaxHosts)
	case c.Size < 1 || c.Size > wire.MaxPlainBody:
		return c, configErrorf("--size %d is out of range: use 1 to %d bytes", c.Size, wire.MaxPlainBody)
	case c.Items < 0:
		return c, configErrorf("--items %d is out of range: use 1 or more, or 0 for no limit", c.Items)
	case c.Items == 0 && c.Duration == 0:
		return c, configErrorf("the test has no length: set --duration or --items")
	case c.Duration != 0 && !isValidDuration(c.Duration):
		return c, configErrorf("--duration %s is out of range: use 1s to 24h", c.Duration)
	case c.Warmup < 0 || c.Warmup > time.Hour:
		return c, configErrorf("--warmup %s is out of range: use 0s to 1h", c.Warmup)
	case c.Warmup > 0 && c.Items > 0:
		return c, configErrorf("--warmup cannot be combined with --items: use --duration")
	case c.Batch < 1 || c.Batch > MaxBatch:
		return c, configErrorf("--batch %d is out of range: use 1 to %d", c.Batch, MaxBatch)
	case c.Rate != 0 && !(c.Rate >= MinRate && c.Rate <= MaxRate):
		return c, configErrorf("--rate %g is out of range: use %g to %d items per second, or 0 for no fixed rate", c.Rate, MinRate, MaxRate)
	case c.Backlog < 0 || c.Backlog > MaxBacklog:
		return c, configErrorf("--backlog %d is out of range: use 1 to %d, or 0 for the default", c.Backlog, MaxBacklog)
	case c.Backlog > 0 && c.Backlog < c.Batch:
		return c, configErrorf("--backlog %d is less than --batch %d", c.Backlog, c.Batch)
	}
	c.Timeout = cmp.Or(c.Timeout, 15*time.Second)
	c.Drain = cmp.Or(c.Drain, 30*time.Second)
	c.GiveUp = cmp.Or(c.GiveUp, time.Minute)
	c.Enrol = cmp.Or(c.Enrol, 15*time.Minute)
	c.Interval = cmp.Or(c.Interval, time.Second)
	if c.Say == nil {
		c.Say = func(string) {}
	}
	if c.Pause == nil {
		c.Pause = backoff.Sleep
	}
	return c, nil
}

func isValidDuration(d time.Duration) bool { return time.Second <= d && d <= MaxDuration }
