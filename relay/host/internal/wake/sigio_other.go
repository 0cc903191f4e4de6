//go:build !linux

package wake

import "log/slog"

// WatchWithSIGIO is Watch, which only Linux is slow to close.
func (s Signal) WatchWithSIGIO(home string, log *slog.Logger) *Watcher { return s.Watch(home, log) }
