// Package buildinfo reads the version and commit of this program.
package buildinfo

import (
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// SetVersion sets the program's version from the linker's value or the build information.
func SetVersion(linked string) {
	info, _ := debug.ReadBuildInfo()
	cmdutil.Version = chooseVersion(linked, info)
}

// Build is what `version --json` prints.
type Build struct {
	Version  string `json:"version"`
	Revision string `json:"revision,omitempty"` // the commit, if known
	Modified bool   `json:"modified"`           // built with uncommitted changes
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// Read describes this program.
func Read() Build {
	info, _ := debug.ReadBuildInfo()
	f := Build{Version: cmdutil.Version, Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	f.Revision, f.Modified = buildRevision(info)
	return f
}

var (
	// releasePattern matches a semantic version and captures it without the "v" and the
	// build metadata.
	releasePattern = regexp.MustCompile(`^v?((?:0|[1-9][0-9]*)\.(?:0|[1-9][0-9]*)\.(?:0|[1-9][0-9]*)(?:-[0-9A-Za-z.-]+)?)(?:\+[0-9A-Za-z.-]+)?$`)

	// pseudoVersionPattern matches the pseudo-version of an untagged commit and captures the hash.
	pseudoVersionPattern = regexp.MustCompile(`[.-][0-9]{14}-([0-9a-f]{12})(?:\+[0-9A-Za-z.-]+)?$`)
)

// chooseVersion returns the first available of the version set by the linker, the module's
// tagged version and cmdutil.Development. Hosts parse the result, so it always has the form
// 1.2.3 or 1.2.3-rc.1. A pseudo-version would read as 0.0.0, so it is reported only as a
// revision.
func chooseVersion(linked string, info *debug.BuildInfo) string {
	if m := releasePattern.FindStringSubmatch(linked); m != nil {
		return m[1]
	}
	if info == nil || pseudoVersionPattern.MatchString(info.Main.Version) {
		return cmdutil.Development
	}
	if m := releasePattern.FindStringSubmatch(info.Main.Version); m != nil {
		return m[1]
	}
	return cmdutil.Development // the version is "(devel)" or empty
}

// buildRevision returns the commit that the program was built from, and whether there were
// uncommitted changes.
func buildRevision(info *debug.BuildInfo) (commit string, modified bool) {
	if info == nil {
		return "", false
	}
	if m := pseudoVersionPattern.FindStringSubmatch(info.Main.Version); m != nil {
		commit = m[1] // a downloaded module has no vcs settings
	}
	modified = strings.HasSuffix(info.Main.Version, "+dirty")
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			commit = s.Value
		case "vcs.modified":
			modified = s.Value == "true"
		}
	}
	return commit, modified
}
