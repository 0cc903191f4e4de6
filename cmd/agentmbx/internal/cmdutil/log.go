package cmdutil

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
)

// NewLog returns the logger of a serving process. It never blocks for long; see [LogWriter].
func (e Streams) NewLog(format string, out, errw io.Writer) *slog.Logger {
	return e.NewLevelLog(format, NewLogWriter(LogStream(format, out, errw)), slog.LevelInfo)
}

// LogStream returns errw for a text log. A JSON log goes to out, to suit log collectors that
// treat every stderr line as an error.
func LogStream(format string, out, errw io.Writer) io.Writer {
	if format == "json" {
		return out
	}
	return errw
}

// NewLevelLog returns a logger that writes the lines of at least the given level to w. JSON
// uses the key "message".
func (e Streams) NewLevelLog(format string, w *LogWriter, level slog.Leveler) *slog.Logger {
	if format == "json" {
		return slog.New(slog.NewJSONHandler(w, &slog.HandlerOptions{Level: level, ReplaceAttr: func(groups []string, a slog.Attr) slog.Attr {
			a = e.suggestInLog(groups, a)
			if len(groups) > 0 {
				return a
			}
			switch a.Key {
			case slog.MessageKey:
				a.Key = "message"
			case slog.LevelKey:
				a.Value = slog.StringValue(strings.ToLower(a.Value.String()))
			}
			return a
		}}))
	}
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: level, ReplaceAttr: e.suggestInLog}))
}

// adviceKeys name the attributes of a log line that may suggest a command.
var adviceKeys = []string{slog.MessageKey, "err", "see", "check", "fix", "next", "problem", "cause", "warning"}

func (e Streams) suggestInLog(_ []string, a slog.Attr) slog.Attr {
	if !slices.Contains(adviceKeys, a.Key) {
		return a
	}
	text := a.Value.String()
	if suggested := e.Suggest(text); suggested != text {
		a.Value = slog.StringValue(suggested)
	}
	return a
}

// muteHandler is a handler that can be silenced, so that a retry loop logs only its first attempt.
type muteHandler struct {
	slog.Handler
	muted *atomic.Bool
}

func NewMutableLog(log *slog.Logger) (quiet *slog.Logger, off *atomic.Bool) {
	off = new(atomic.Bool)
	return slog.New(muteHandler{log.Handler(), off}), off
}

func (m muteHandler) Enabled(ctx context.Context, l slog.Level) bool {
	return !m.muted.Load() && m.Handler.Enabled(ctx, l)
}

func (m muteHandler) WithAttrs(list []slog.Attr) slog.Handler {
	return muteHandler{m.Handler.WithAttrs(list), m.muted}
}
func (m muteHandler) WithGroup(name string) slog.Handler {
	return muteHandler{m.Handler.WithGroup(name), m.muted}
}
