package admin

import (
	"context"
	"encoding/json"
	"fmt"
)

// Diagnostics describes a serving process, without secrets.
type Diagnostics struct {
	Version  json.RawMessage `json:"version"`  // as from "agentmbx version --json"
	Settings json.RawMessage `json:"settings"` // as from "agentmbx relay config show --json"
	Log      string          `json:"log"`      // the last lines of the process's log
	Stacks   string          `json:"stacks"`
}

// Diagnostics implements [API]. It does not use the store, which may be what hangs.
func (l *Local) Diagnostics(_ context.Context, a Action) (Diagnostics, error) {
	if err := a.validate(reasonOptional); err != nil {
		return Diagnostics{}, err
	}
	if l.o.Diagnostics == nil {
		return Diagnostics{}, fmt.Errorf("%w: no relay is running here", ErrNotFound)
	}
	l.log.Info("diagnostics requested", "actor", a.Actor)
	return l.o.Diagnostics()
}
