package load

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// served returns the limits that a relay with default settings publishes.
func served() map[string]int64 {
	m := map[string]int64{}
	var l relay.Limits
	for _, f := range relay.LimitFields(&l) {
		if f.Served {
			m[f.Name] = f.Default
		}
	}
	return m
}

// A load that exceeds a published limit is refused with the settings that it needs. For
// unpublished limits, the settings are only reported.
func TestRequiredLimits(t *testing.T) {
	item := func(size int) int { // the sealed size of a body
		r := testkit.Must(newRun(t.Context(), Config{URL: DefaultURL, Senders: 1, Targets: 1, Size: size, Items: 1, Batch: 1}))
		return r.mail.Size()
	}
	const enrol = " ENROL_PER_MINUTE=10000"
	tests := []struct {
		name    string
		change  func(c *Config)
		served  map[string]int64 // overrides the default limits
		untold  string           // expected unpublished settings, without their common prefix
		refused string           // the settings in the refusal, likewise; "" if the load fits
		backlog int
	}{
		{name: "closed loop", untold: " PUSHES_PER_MINUTE=1000000" + enrol, backlog: 1000},
		{name: "few items", change: func(c *Config) { c.Duration, c.Items = 0, 120 }, untold: enrol, backlog: 1000},
		{name: "items in batches", change: func(c *Config) { c.Duration, c.Items, c.Batch = 0, 10_001, 10 }, untold: " PUSHES_PER_MINUTE=1001" + enrol, backlog: 1000},
		{name: "a rate of 2 a second from each sender", change: func(c *Config) { c.Rate = 8 }, untold: " PUSHES_PER_MINUTE=130" + enrol, backlog: 1000},
		{name: "that rate for 10 s", change: func(c *Config) { c.Rate, c.Duration = 8, 10*time.Second }, untold: enrol, backlog: 1000},
		{name: "large pushes at once", change: func(c *Config) { c.Senders, c.Size, c.Batch, c.Rate = 40, 20_000, 100, 1 },
			untold: enrol + fmt.Sprintf(" BODY_BYTES_IN_FLIGHT=%d", 40*100*((item(20_000)+2)/3*4+256)), backlog: 20 << 20 / item(20_000)},
		{name: "more than the default memory holds", change: func(c *Config) { c.Senders, c.Size, c.Batch, c.Rate = 12, 20_000, 100, 1 },
			untold: enrol + fmt.Sprintf(" BODY_BYTES_IN_FLIGHT=%d", 12*100*((item(20_000)+2)/3*4+256)), backlog: 20 << 20 / item(20_000)},
		{name: "the largest batch", change: func(c *Config) { c.Batch, c.Rate = 200, 1 }, untold: enrol, backlog: 1000},
		{name: "a batch too large", change: func(c *Config) { c.Batch, c.Rate = 201, 1 }, refused: " MAX_BATCH=201"},
		{name: "items too large", served: map[string]int64{"max_item_bytes": 1000}, refused: fmt.Sprintf(" MAX_ITEM_BYTES=%d", item(840))},
		{name: "the largest backlog", change: func(c *Config) { c.Backlog, c.Rate = 2000, 1 }, untold: enrol, backlog: 2000},
		{name: "a backlog too large for one sender", change: func(c *Config) { c.Backlog, c.Rate = 2001, 1 }, refused: " MAX_SENDER_ITEMS=2001"},
		{name: "and for all", change: func(c *Config) { c.Backlog, c.Rate = 10_001, 1 },
			refused: fmt.Sprintf(" MAX_QUEUE_ITEMS=10001 MAX_SENDER_ITEMS=10001 MAX_SENDER_BYTES=%d", 10_001*item(840))},
		{name: "a relay that takes little", served: map[string]int64{"max_queue_items": 7}, untold: " PUSHES_PER_MINUTE=1000000" + enrol, backlog: 7},
		{name: "less than a batch", change: func(c *Config) { c.Batch = 8 }, served: map[string]int64{"max_queue_items": 7}, refused: " MAX_QUEUE_ITEMS=8"},
	}
	short := func(text string) string { return strings.ReplaceAll(text, "MBX_RELAY_LIMIT_", "") }
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c := Config{URL: DefaultURL, Senders: 4, Targets: 4, Size: 840, Duration: time.Minute, Batch: 1}
			if tt.change != nil {
				tt.change(&c)
			}
			r := testkit.Must(newRun(t.Context(), c))
			has := served()
			maps.Copy(has, tt.served)
			unpublished, err := r.fitToLimits(has)
			if tt.refused != "" {
				var flagName *ConfigError
				if !errors.As(err, &flagName) || !strings.HasSuffix(short(err.Error()), ", or start the relay with"+tt.refused) {
					t.Errorf("got %v; want it refused without%s", err, tt.refused)
				}
				return
			}
			if got := short(" " + strings.Join(unpublished, " ")); err != nil || got != tt.untold || r.Backlog != tt.backlog {
				t.Errorf("got %v,%s, a backlog of %d; want%s, %d", err, got, r.Backlog, tt.untold, tt.backlog)
			}
		})
	}
}

// No setting raises the size limit of a request.
func TestRequestSizeLimit(t *testing.T) {
	r := testkit.Must(newRun(t.Context(), Config{URL: DefaultURL, Senders: 1, Targets: 1, Size: 20_000, Items: 1000, Batch: 200}))
	_, err := r.fitToLimits(served())
	if err == nil {
		t.Fatal("got no error; want one")
	}
	_, tail, _ := strings.Cut(err.Error(), "use --batch ")
	if _, scanErr := fmt.Sscanf(tail, "%d at most", &r.Batch); scanErr != nil {
		t.Fatalf("got %v; want the largest batch", err)
	}
	if _, err := r.fitToLimits(served()); err != nil || r.bodySize()+r.itemSize() <= 8<<20 {
		t.Errorf("got %v with a batch of %d; want it to fit, and no more", err, r.Batch)
	}
}

// Each rejection that a limit causes is attributed to that limit.
func TestRefusedItem(t *testing.T) {
	var l relay.Limits
	var known []string
	for _, f := range relay.LimitFields(&l) {
		known = append(known, f.Name)
	}
	tests := []struct{ why, limit string }{
		{"rate", "pushes_per_minute"},
		{"quota:queue depth exceeded for studio", "max_queue_items"},
		{"quota:queue bytes exceeded for studio", "max_queue_bytes"},
		{"quota:sender share exceeded for studio", "max_sender_items"},
		{"quota:owner queue depth exceeded for studio", "max_owner_items"},
		{"quota:owner queue bytes exceeded for studio", "max_owner_bytes"},
		{"conflict", ""},
		{"target not enrolled", ""},
	}
	for _, tt := range tests {
		var f rejections
		if limited := f.countItem(tt.why); limited != (tt.limit != "") || limited && (f.limits[tt.limit] != 1 || !slices.Contains(known, tt.limit)) {
			t.Errorf("%s: got %v, %v; want %q", tt.why, limited, f.limits, tt.limit)
		}
	}
	var f rejections
	if !f.countItem("quota:of its own") || f.limits["quota (of its own)"] != 1 {
		t.Errorf("got %v; want a quota of its own", f.limits)
	}
}

// A relay can send arbitrary reasons, so the number of distinct ones is limited.
func TestRefusalsAreBounded(t *testing.T) {
	var f rejections
	for i := range 1000 {
		f.countItem(fmt.Sprintf("reason %d %s", i, strings.Repeat("x", 1000)))
	}
	if n := f.total(); n != 1000 || len(f.items) > 51 || f.items["other"] != 950 {
		t.Errorf("got %d in %d names; want 1000 in 51", n, len(f.items))
	}
}
