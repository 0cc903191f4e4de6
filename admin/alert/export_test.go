package alert

import (
	"errors"
	"testing"
	"time"
)

var realPassTimeout, realRouteInterval = passTimeout, routeInterval

// A pass's timers follow the real clock. On a slow machine they would end a pass early, or
// add commits to those that a test counts.
func init() { stopPassTimers() }

func stopPassTimers() { passTimeout, routeInterval = time.Hour, time.Hour }

// UsePassTimers restores a pass's timers until the test ends. The test must not be parallel.
func UsePassTimers(t *testing.T) {
	passTimeout, routeInterval = realPassTimeout, realRouteInterval
	t.Cleanup(stopPassTimers)
}

// NewChannels returns the channels of an alerts section that has only the given ones.
func NewChannels(channels []byte, o ChannelOptions) ([]Channel, error) {
	all, _, errs := parseChannels(channels, o)
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	return all, nil
}
