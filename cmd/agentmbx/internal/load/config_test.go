package load

import (
	"errors"
	"math"
	"strings"
	"testing"
	"time"
)

// Each flag is accepted up to its limits. Beyond them, the error names the flag.
func TestConfigBounds(t *testing.T) {
	tests := []struct {
		flag   string
		good   []func(*Config)
		beyond []func(*Config)
	}{
		{"--senders",
			[]func(*Config){func(c *Config) { c.Senders = 1 }, func(c *Config) { c.Senders = 1000 }},
			[]func(*Config){func(c *Config) { c.Senders = 0 }, func(c *Config) { c.Senders = 1001 }, func(c *Config) { c.Senders = -1 }}},
		{"--targets",
			[]func(*Config){func(c *Config) { c.Targets = 1 }, func(c *Config) { c.Targets = 1000 }},
			[]func(*Config){func(c *Config) { c.Targets = 0 }, func(c *Config) { c.Targets = 1001 }}},
		{"--size",
			[]func(*Config){func(c *Config) { c.Size = 1 }, func(c *Config) { c.Size = 262_144 }},
			[]func(*Config){func(c *Config) { c.Size = 0 }, func(c *Config) { c.Size = 262_145 }}},
		{"--duration",
			[]func(*Config){func(c *Config) { c.Duration = time.Second }, func(c *Config) { c.Duration = 24 * time.Hour }, func(c *Config) { c.Duration, c.Items = 0, 1 }},
			[]func(*Config){func(c *Config) { c.Duration = time.Second - 1 }, func(c *Config) { c.Duration = 24*time.Hour + 1 }, func(c *Config) { c.Duration = -1 }, func(c *Config) { c.Duration = 0 }}},
		{"--warmup",
			[]func(*Config){func(c *Config) { c.Warmup = 1 }, func(c *Config) { c.Warmup = time.Hour }},
			[]func(*Config){func(c *Config) { c.Warmup = -1 }, func(c *Config) { c.Warmup = time.Hour + 1 }, func(c *Config) { c.Warmup, c.Items = 1, 1 }}},
		{"--items",
			[]func(*Config){func(c *Config) { c.Items = 0 }, func(c *Config) { c.Items = math.MaxInt64 }},
			[]func(*Config){func(c *Config) { c.Items = -1 }}},
		{"--batch",
			[]func(*Config){func(c *Config) { c.Batch = 1 }, func(c *Config) { c.Batch = 10_000 }},
			[]func(*Config){func(c *Config) { c.Batch = 0 }, func(c *Config) { c.Batch = 10_001 }}},
		{"--rate",
			[]func(*Config){func(c *Config) { c.Rate = 0 }, func(c *Config) { c.Rate = 0.01 }, func(c *Config) { c.Rate = 1e6 }},
			[]func(*Config){func(c *Config) { c.Rate = 0.009 }, func(c *Config) { c.Rate = 1e6 + 1 }, func(c *Config) { c.Rate = -1 }, func(c *Config) { c.Rate = math.NaN() }, func(c *Config) { c.Rate = math.Inf(1) }}},
		{"--backlog",
			[]func(*Config){func(c *Config) { c.Backlog = 1 }, func(c *Config) { c.Backlog = 1_000_000 }, func(c *Config) { c.Backlog, c.Batch = 7, 7 }},
			[]func(*Config){func(c *Config) { c.Backlog = -1 }, func(c *Config) { c.Backlog = 1_000_001 }, func(c *Config) { c.Backlog, c.Batch = 7, 8 }}},
	}
	check := func(change func(*Config)) error {
		c := Config{URL: DefaultURL, Senders: 1, Targets: 1, Size: 1, Duration: time.Second, Batch: 1}
		change(&c)
		_, err := c.validated()
		return err
	}
	for _, tt := range tests {
		t.Run(tt.flag, func(t *testing.T) {
			for i, f := range tt.good {
				if err := check(f); err != nil {
					t.Errorf("good %d: got %v; want it taken", i, err)
				}
			}
			for i, f := range tt.beyond {
				var flagName *ConfigError
				if err := check(f); !errors.As(err, &flagName) || !strings.Contains(err.Error(), tt.flag) {
					t.Errorf("beyond %d: got %v; want an error that names %s", i, err, tt.flag)
				}
			}
		})
	}
}
