package service

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// This file finds that regular downloads of backups have stopped. Without a bucket, they make the
// only copies that outlive the relay's volume.

const (
	// downloadDay is how long further downloads count as the same one. That covers a response that
	// a proxy cut after the relay had sent it, and an operator who repeats a command.
	downloadDay = 20 * time.Hour
	// shortestDownloadPause lets a laptop stay shut for a long weekend.
	shortestDownloadPause = 5 * 24 * time.Hour
	// downloadSkew is how far in the future a time may be, because of another replica's clock.
	downloadSkew = time.Hour
)

// downloadHistory is the stored record of the downloads that the relay sent to their end.
type downloadHistory struct {
	Times []time.Time `json:"times,omitempty"` // at most rhythmBackups, downloadDay apart, oldest first
	Last  time.Time   `json:"last,omitzero"`   // also of a download that Times leaves out
}

// readDownloads returns the history without the times that a wrong clock has left in the future.
func readDownloads(r store.Reader, now time.Time) (downloadHistory, error) {
	h, err := store.StateJSON[downloadHistory](r, state.Downloads)
	isFuture := func(t time.Time) bool { return t.Sub(now) > downloadSkew }
	h.Times = slices.DeleteFunc(h.Times, isFuture)
	if len(h.Times) > 0 && isFuture(h.Last) {
		h.Last = h.Times[len(h.Times)-1]
	}
	return h, err
}

// recordDownload adds a download that has just ended to the history.
func (l *Local) recordDownload(ctx context.Context) error {
	now := l.now()
	err := store.Record(ctx, l.o.Store, func(tx store.Tx) error {
		h, err := readDownloads(tx, now)
		if err != nil {
			return err
		}
		if len(h.Times) == 0 || now.Sub(h.Times[len(h.Times)-1]) >= downloadDay {
			h.Times = append(h.Times, now)
		}
		h.Times, h.Last = h.Times[max(len(h.Times)-rhythmBackups, 0):], now
		return store.SetStateJSON(tx, state.Downloads, h)
	})
	l.monitor.Wake()
	return err
}

// longestPause returns how long the next download may take, and false if there is no rhythm. The
// usual interval is the longest that another one resembles, so neither a holiday nor scattered
// manual downloads set it.
func (h downloadHistory) longestPause() (time.Duration, bool) {
	intervals := sortedIntervals(h.Times)
	for i := len(intervals) - 2; i >= 0; i-- {
		if usual := intervals[i]; intervals[i+1] <= 2*usual {
			return max(2*usual+overdueAfter, shortestDownloadPause), true
		}
	}
	return 0, false
}

func init() {
	registerStoreCheck((*survey).checkDownloadRhythm)
	registerAcknowledgement(health.DownloadsStopped, (*Local).dismissStoppedDownloads)
}

func (s *survey) checkDownloadRhythm(r store.Reader) error {
	if !s.thorough {
		return nil
	}
	c, err := s.l.findStoppedDownloads(r)
	s.add(c)
	return err
}

// findStoppedDownloads returns the condition DownloadsStopped.
func (l *Local) findStoppedDownloads(r store.Reader) (health.Condition, error) {
	absent := health.DownloadsStopped.If(false)
	inherited, err := l.readInheritance(r)
	isAllInherited := l.isCopy() && inherited.At.IsZero()
	if err != nil || isAllInherited {
		return absent, err
	}
	now := l.now()
	h, err := readDownloads(r, now)
	h.Times = slices.DeleteFunc(h.Times, inherited.includes)
	pause, isRegular := h.longestPause()
	if err != nil || !isRegular || now.Sub(h.Last) <= pause {
		return absent, err
	}
	return health.DownloadsStopped.Because("", "the last was at "+display.Time(h.Last)), nil
}

// dismissStoppedDownloads ends the condition DownloadsStopped, until a new rhythm forms and stops.
func (l *Local) dismissStoppedDownloads(ctx context.Context, a admin.AcknowledgeAction) (admin.AcknowledgeResult, error) {
	return l.dismiss(ctx, a, func(tx store.Tx) (health.Condition, error) {
		c, err := l.findStoppedDownloads(tx)
		if err != nil {
			return c, err
		}
		if !c.Active() {
			return c, fmt.Errorf("%w: the relay does not report that downloads have stopped", errkind.ErrNotFound)
		}
		// The row stays, or a restore would bring back the backup's.
		return c, store.SetStateJSON(tx, state.Downloads, downloadHistory{})
	})
}
