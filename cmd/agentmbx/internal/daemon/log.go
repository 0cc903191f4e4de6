package daemon

import (
	"log/slog"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

// processLog is the log of a serving relay.
type processLog struct {
	*slog.Logger
	writer *cmdutil.LogWriter
	level  slog.LevelVar
	faults fault.Hub // turns the failures that Logger's users report into conditions
}

func newProcessLog(e cmdutil.Streams, s config.Settings) *processLog {
	p := &processLog{writer: cmdutil.NewLogWriter(cmdutil.LogStream(s.LogFormat, e.Out, e.Err))}
	p.applySettings(s)
	p.Logger = p.faults.Logger(e.NewLevelLog(s.LogFormat, p.writer, &p.level))
	return p
}

var logLevels = map[string]slog.Level{"debug": slog.LevelDebug, "info": slog.LevelInfo, "warn": slog.LevelWarn, "error": slog.LevelError}

func (p *processLog) applySettings(s config.Settings) { p.level.Set(logLevels[s.LogLevel]) }
