package daemon

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// recordTimeout limits each store operation that records a start or a stop.
const recordTimeout = 10 * time.Second

// RelayName identifies the relay in alerts by its URL, or else by its machine name and key
// fingerprint. The fingerprint is needed because a container's name changes at each start.
func RelayName(url string, key wire.PublicKey) string {
	if url != "" {
		return url
	}
	name := "agentmbx"
	if machine, err := os.Hostname(); err == nil {
		name += " on " + machine
	}
	if key.IsZero() {
		return name
	}
	return fmt.Sprintf("%s (%s)", name, key.Fingerprint())
}

// alertSettings returns the channels and rules for alerts about a start. Without its store, a
// read-only relay cannot find out that it is a staging copy.
func alertSettings(s config.Settings) (alert.Settings, error) {
	alerts, err := s.Alerts.Delivery()
	if s.IsRehearsal() {
		alerts = muteAlerts(alerts)
	}
	return alerts, err
}

// recordStart records the start in the store and recovers the alert deliveries that the
// previous process left unfinished. Failures are logged and do not stop the relay.
func (lr *liveRelay) recordStart(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	if err := lr.admin.Started(ctx); err != nil {
		lr.log.Error("cannot record the start in the store; a crash of this run will not raise an alert", "err", err)
	}
	if _, err := lr.dispatcher.Recover(ctx); err != nil {
		lr.log.Error("cannot recover interrupted alert deliveries; will retry before sending alerts", "err", err)
	}
	var channels []string
	for _, c := range lr.alerts.Channels {
		channels = append(channels, fmt.Sprintf("%s (%s)", c.Name(), c.To()))
	}
	if len(channels) > 0 && !lr.monitors.Load().rehearsal {
		lr.log.Info("alerts are enabled", "channels", strings.Join(channels, ", "))
	}
}

// recordStop records a clean shutdown. Without that record, the next start reports a crash.
func (lr *liveRelay) recordStop() {
	ctx, cancel := context.WithTimeout(context.Background(), recordTimeout)
	defer cancel()
	if err := lr.admin.Stopped(ctx); err != nil {
		lr.log.Error("cannot record the shutdown in the store; the next start will report a crash", "err", err)
	}
}

// exitAlertTimeout limits the alert of a process that ends. The dispatcher gives a send a few more seconds.
const exitAlertTimeout = time.Second

// currentAlarm returns a startAlarm for the channels in use, which differ from those of the start
// after a reload and in a staging copy.
func (lr *liveRelay) currentAlarm() *startAlarm {
	return newStartAlarm(lr.configured, lr.monitors.Load().alerts, lr.log)
}

// alertFailure sends an alert for the error that ends the relay.
func (lr *liveRelay) alertFailure(ctx context.Context, err error) {
	alarm := lr.currentAlarm()
	ctx, cancel := context.WithTimeout(ctx, exitAlertTimeout)
	defer cancel()
	alarm.raise(ctx, lr.admin.ExitAlert(err))
}

// reportKeyMismatch stores an alert about a start with the wrong key. The relay sends it
// when it next starts with the right key.
func (s *starter) reportKeyMismatch(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	location := storage.Locate(s.settings)
	if exists, err := location.Available(ctx); err == nil && !exists {
		return // the mismatch is with a backup, not a store
	}
	key, _, err := storage.ReadKey(s.settings, storage.KeyExisting)
	if err == nil {
		err = location.RecordKeyMismatch(ctx, key.Public())
	}
	if err != nil {
		s.log.Warn("cannot store a key-mismatch alert", "err", err)
		return
	}
	s.log.Info("a key-mismatch alert will be sent when the relay starts with the correct key")
}
