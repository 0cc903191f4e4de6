package daemon

import (
	"log/slog"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
)

// onPlatform reports whether this process runs on Railway.
func onPlatform() bool {
	_, on := config.Platform()
	return on
}

// checkPlatform refuses a start that would lose data on the platform, and warns of settings
// that risk a later loss. It runs before any file is created.
func checkPlatform(s config.Settings, log *slog.Logger) error {
	p, on := config.Platform()
	if !on {
		return nil
	}
	for _, f := range p.Faults {
		log.Warn("ignoring an invalid Railway variable", "variable", f.Name, "want", f.Want)
	}
	return storage.Locate(s).CheckVolume(p, log)
}
