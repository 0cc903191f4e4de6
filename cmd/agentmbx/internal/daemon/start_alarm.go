package daemon

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	// startAlertDelay is how long a start may be retried without an alert.
	startAlertDelay = 30 * time.Second
	// loopStarts is how many failed starts in a row alert. Fewer may be the operator's typos.
	loopStarts = 3
	// alertRepeat is how often the alert repeats while the relay stays down.
	alertRepeat = 24 * time.Hour
	// relapseTime is how long after a resolution another alert counts as the same fault.
	relapseTime = 6 * time.Hour

	startAlertSubject = "start"
)

// startAlarm sends one alert for a relay that cannot start or keeps exiting, however often it is
// restarted, and resolves it after a good start. Calls of its methods must not overlap.
type startAlarm struct {
	file    alertFile
	log     *slog.Logger
	began   time.Time
	counted bool // this start is in FailedStarts
	// Each channel has its own dispatcher, so that a dead one does not make the others repeat.
	channels map[string]*alert.Dispatcher
	startRecord
}

// startRecord is what a startAlarm passes on to the next process. It is a stored format.
type startRecord struct {
	FailedStarts int                  `json:"failed_starts,omitempty"`
	Subject      string               `json:"subject,omitempty"` // of the open alert
	SentAt       map[string]time.Time `json:"sent_at,omitempty"` // when each channel got it
	ResolvedAt   time.Time            `json:"resolved_at,omitzero"`
	Relapses     int                  `json:"relapses,omitempty"`
}

func newStartAlarm(s config.Settings, alerts alert.Settings, log *slog.Logger) *startAlarm {
	a := &startAlarm{file: newAlertFile(s, "starts"), log: log, began: time.Now(), channels: map[string]*alert.Dispatcher{}}
	for _, ch := range alerts.Channels {
		one := alerts
		one.Channels = []alert.Channel{ch}
		dispatcher := alert.New(alert.Options{Settings: one, Relay: RelayName(s.PublicURL, wire.PublicKey{}), Log: log})
		if len(dispatcher.Channels(store.Alert{Kind: alert.KindFailing})) > 0 {
			a.channels[ch.Name()] = dispatcher
		}
	}
	if len(a.channels) == 0 {
		return a
	}
	if err := a.file.Load(&a.startRecord); err != nil {
		log.Warn("cannot read the record of failed starts; their alert may repeat or stay unresolved", "err", err)
	}
	if a.SentAt == nil {
		a.SentAt = map[string]time.Time{}
	}
	maps.DeleteFunc(a.SentAt, func(name string, _ time.Time) bool { return a.channels[name] == nil })
	return a
}

func (a *startAlarm) save() {
	if len(a.channels) == 0 {
		return
	}
	if err := a.file.Save(a.startRecord); err != nil {
		a.log.Warn("an alert may repeat after a restart", "err", err)
	}
}

// failAttempt is called after each failed attempt to start. why must be safe to show publicly.
func (a *startAlarm) failAttempt(ctx context.Context, why string) {
	if !a.counted {
		a.counted = true
		a.FailedStarts++
		a.save()
	}
	if a.FailedStarts >= loopStarts || time.Since(a.began) >= startAlertDelay {
		a.raise(ctx, store.Alert{At: time.Now(), Kind: alert.KindFailing, Subject: startAlertSubject, Text: "the relay cannot start: " + why + "; see its log"})
	}
}

// failStart is called with the error that ends a process before it has started. That is no outage
// if another process is using the store's folder.
func (a *startAlarm) failStart(ctx context.Context, dir string, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), exitAlertTimeout)
	defer cancel()
	if len(a.channels) == 0 || errors.As(err, new(*sqlite.LockedError)) || storage.IsListening(ctx, dir) {
		return
	}
	why, _ := shouldRetryStart(err, false)
	a.failAttempt(ctx, cmp.Or(why, "a setting or an address cannot be used"))
}

// raise sends an alert to the channels that have none open.
func (a *startAlarm) raise(ctx context.Context, alert store.Alert) {
	isNew := len(a.SentAt) == 0
	if !isNew {
		alert.Subject = a.Subject
	}
	due := slices.DeleteFunc(slices.Collect(maps.Keys(a.channels)), func(name string) bool { return time.Since(a.SentAt[name]).Abs() < alertRepeat })
	reached := a.send(ctx, due, alert)
	if len(reached) == 0 {
		return
	}
	if isNew {
		a.Subject = alert.Subject
		a.Relapses++
		if time.Since(a.ResolvedAt).Abs() > relapseTime {
			a.Relapses = 0
		}
	}
	for _, name := range reached {
		a.SentAt[name] = time.Now()
	}
	a.save()
}

// resolve is called once the relay serves. If an alert is open, it returns when every channel
// has the message that resolves it, or when ctx ends. A relay may fail soon after each start, so
// it must first keep running, and for longer after each relapse.
func (a *startAlarm) resolve(ctx context.Context) {
	if a.FailedStarts > 0 {
		a.FailedStarts = 0
		a.save()
	}
	pause := backoff.Step(a.Relapses, 15*time.Second, time.Minute, 10*time.Minute, time.Hour)
	for ; len(a.SentAt) > 0 && backoff.Sleep(ctx, pause) == nil; pause = retryDelay {
		resolved := alert.Resolved(alert.KindFailing, a.Subject, "resolved: the relay has started", time.Now())
		for _, name := range a.send(ctx, slices.Collect(maps.Keys(a.SentAt)), resolved) {
			delete(a.SentAt, name)
			a.ResolvedAt = resolved.At
			a.save()
		}
	}
}

// send sends an alert to some channels, and returns those that need no retry.
func (a *startAlarm) send(ctx context.Context, names []string, alert store.Alert) (reached []string) {
	var group sync.WaitGroup
	var mu sync.Mutex
	for _, name := range names {
		group.Go(func() {
			if a.channels[name].SendDirect(ctx, alert) {
				mu.Lock()
				defer mu.Unlock()
				reached = append(reached, name)
			}
		})
	}
	group.Wait()
	return reached
}
