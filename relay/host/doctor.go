package host

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
)

// The results of [Doctor].
type (
	// Diagnosis is the result of all checks. Its String method formats it for the operator.
	Diagnosis = doctor.Diagnosis
	// Check is the result of one check. A warning or a failure has a fix.
	Check = doctor.Check
	// Level is the severity of a check.
	Level = doctor.Level
)

// The levels, from good to bad. A warning will need the operator's attention. A failure
// means that mail does not flow or that the home is unusable.
const (
	LevelOK   = doctor.LevelOK
	LevelInfo = doctor.LevelInfo
	LevelWarn = doctor.LevelWarn
	LevelFail = doctor.LevelFail
)

// Doctor checks a home, even one that cannot be opened. It contacts nothing and changes
// nothing. For the relay, it reports the stored result of the last sync.
func Doctor(ctx context.Context, o Options) Diagnosis { return doctor.Run(ctx, o.doctorOptions()) }

func (o Options) doctorOptions() doctor.Options {
	return doctor.Options{Home: o.Home, RelayURL: o.RelayURL, TokenCommand: o.TokenCommand, TokenFile: o.TokenFile, Now: o.nowFunc()()}
}
