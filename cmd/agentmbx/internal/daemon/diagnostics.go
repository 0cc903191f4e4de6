package daemon

import (
	"cmp"
	"encoding/json"
	"errors"
	"os"
	"runtime/pprof"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/buildinfo"
)

// Diagnostics implements [service.Process].
func (lr *liveRelay) Diagnostics() (admin.Diagnostics, error) {
	lr.reloading.Lock() // a reload changes the reader
	settings, settingsErr := json.Marshal(lr.describeSettings())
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

// describeSettings returns the settings in use with their sources. The reader knows only its last
// read, so the list is kept from before the first reload. The caller must hold lr.reloading.
func (lr *liveRelay) describeSettings() []workflow.Setting {
	if lr.described == nil {
		lr.described = lr.reader.Describe(lr.currentSettings())
	}
	return lr.described
}

// describeReload updates that list after a reload. A changed setting that needs a restart keeps its source.
func (lr *liveRelay) describeReload(needRestart []string) {
	for i, s := range lr.reader.Describe(lr.currentSettings()) {
		if !slices.Contains(needRestart, s.Key) {
			lr.described[i] = s
		}
	}
}
