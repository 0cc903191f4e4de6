package daemon

import (
	"cmp"
	"encoding/json"
	"errors"
	"os"
	"runtime/pprof"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/buildinfo"
)

// diagnostics implements admin.Options.Diagnostics.
func (lr *liveRelay) diagnostics() (admin.Diagnostics, error) {
	lr.reloading.Lock() // a reload changes the reader
	settings, settingsErr := json.Marshal(lr.reader.Describe(lr.currentSettings()))
	lr.reloading.Unlock()
	build := buildinfo.Read()
	build.Revision = cmp.Or(build.Revision, os.Getenv("RAILWAY_GIT_COMMIT_SHA")) // the image is built without git
	version, versionErr := json.Marshal(build)
	// Format 1 groups equal stacks and omits arguments, which could be parts of a key.
	var stacks strings.Builder
	stacksErr := pprof.Lookup("goroutine").WriteTo(&stacks, 1)
	return admin.Diagnostics{Version: version, Settings: settings, Log: lr.output.writer.Recent(), Stacks: stacks.String()},
		errors.Join(settingsErr, versionErr, stacksErr)
}
