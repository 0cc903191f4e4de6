package host

import (
	"context"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Level is the severity of a check.
type Level string

// The levels, from good to bad. A warning will need the operator's attention. A failure
// means that mail does not flow or that the home is unusable.
const (
	LevelOK   Level = doctor.LevelOK
	LevelInfo Level = doctor.LevelInfo
	LevelWarn Level = doctor.LevelWarn
	LevelFail Level = doctor.LevelFail
)

// Check is the result of one of Doctor's checks. Warnings and failures include a Fix.
type Check struct {
	Level Level  `json:"level"`
	Name  string `json:"name"`
	Text  string `json:"text"`
	Fix   string `json:"fix,omitempty"`
}

// Diagnosis is the result of Doctor. Host and Fingerprint are empty if they cannot be read
// from the home.
type Diagnosis struct {
	Home        string  `json:"home"`
	Host        string  `json:"host"`
	Fingerprint string  `json:"fingerprint"`
	Key         string  `json:"host_pubkey,omitempty"`
	Healthy     bool    `json:"healthy"` // no check failed
	Checks      []Check `json:"checks"`
}

// Doctor checks a home, even one that cannot be opened. It contacts nothing and changes
// nothing. For the relay, it reports the stored result of the last sync.
func Doctor(ctx context.Context, o Options) Diagnosis { return diagnose(ctx, o.doctorOptions()) }

// DoctorOnline is like [Doctor], but also asks the relay whether a peer was revoked since the
// last sync, and tries a relay that the daemon cannot reach. It changes nothing, and gives up
// on the relay after a few seconds.
func DoctorOnline(ctx context.Context, o Options) Diagnosis {
	opts := o.doctorOptions()
	opts.Client = &client.Options{Now: o.Now, Transport: o.Transport, Version: o.Version}
	return diagnose(ctx, opts)
}

func diagnose(ctx context.Context, o doctor.Options) Diagnosis {
	result := doctor.Run(ctx, o)
	d := Diagnosis{Home: o.Home, Host: result.Host, Healthy: true}
	if !result.Key.IsZero() {
		d.Fingerprint, d.Key = result.Key.Fingerprint(), result.Key.String()
	}
	for _, c := range result.Checks {
		d.Checks = append(d.Checks, Check{Level(c.Level), c.Name, c.Text, c.Fix})
		d.Healthy = d.Healthy && c.Level != doctor.LevelFail
	}
	return d
}

func (o Options) doctorOptions() doctor.Options {
	return doctor.Options{
		Home: o.Home, Version: o.Version, RelayURL: o.RelayURL, TokenCommand: o.TokenCommand, TokenFile: o.TokenFile,
		Now: o.nowFunc()(), WorkerLocks: o.WorkerLocks,
	}
}

// String formats the diagnosis with one line for each check, any fix below it, and a
// summary at the end.
func (d Diagnosis) String() string {
	width := 0
	for _, check := range d.Checks {
		width = max(width, len(check.Name))
	}
	var b strings.Builder
	var fails, warns int64
	for _, check := range d.Checks {
		switch check.Level {
		case LevelFail:
			fails++
		case LevelWarn:
			warns++
		}
		fmt.Fprintf(&b, "%-4s  %-*s  %s\n", check.Level, width, check.Name, check.Text)
		if check.Fix != "" {
			fmt.Fprintf(&b, "      %*s  fix: %s\n", width, "", check.Fix)
		}
	}
	switch {
	case fails > 0:
		fmt.Fprintf(&b, "\n%s, %s\n", display.Plural(fails, "failure"), display.Plural(warns, "warning"))
	case warns > 0:
		fmt.Fprintf(&b, "\nhealthy, %s\n", display.Plural(warns, "warning"))
	default:
		b.WriteString("\nhealthy\n")
	}
	return b.String()
}
