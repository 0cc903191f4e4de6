package buildinfo

import (
	"runtime/debug"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

func TestChooseVersion(t *testing.T) {
	const commit = "0123456789abcdef0123456789abcdef01234567"
	vcs := func(modified string) []debug.BuildSetting {
		return []debug.BuildSetting{{Key: "vcs.revision", Value: commit}, {Key: "vcs.modified", Value: modified}}
	}
	tests := []struct {
		name, linked, module string
		settings             []debug.BuildSetting
		want, revision       string
		modified             bool
	}{
		{name: "nothing known", want: cmdutil.Development},
		{name: "go build without vcs, go run", module: "(devel)", want: cmdutil.Development},
		{name: "go build in a clone", module: "(devel)", settings: vcs("false"), want: cmdutil.Development, revision: commit},
		{name: "go install of a release", module: "v0.6.1", want: "0.6.1"},
		{name: "go install before a release", module: "v0.7.0-rc.1", want: "0.7.0-rc.1"},
		{name: "a tagged commit", module: "v0.6.1", settings: vcs("false"), want: "0.6.1", revision: commit},
		{name: "a tagged commit, changed", module: "v0.6.1+dirty", settings: vcs("true"), want: "0.6.1", revision: commit, modified: true},
		{name: "a commit without any tag", module: "v0.0.0-20261201050000-0123456789ab", want: cmdutil.Development, revision: "0123456789ab"},
		{name: "a commit after a tag", module: "v0.6.2-0.20261201050000-0123456789ab", want: cmdutil.Development, revision: "0123456789ab"},
		{name: "a commit after a release candidate", module: "v0.7.0-rc.1.0.20261201050000-0123456789ab", want: cmdutil.Development, revision: "0123456789ab"},
		{name: "a changed commit", module: "v0.0.0-20261201050000-0123456789ab+dirty", settings: vcs("true"), want: cmdutil.Development, revision: commit, modified: true},
		{name: "a changed commit without vcs settings", module: "v0.0.0-20261201050000-0123456789ab+dirty", want: cmdutil.Development, revision: "0123456789ab", modified: true},
		{name: "a release", linked: "0.6.2", module: "v0.0.0-20261201050000-0123456789ab", want: "0.6.2", revision: "0123456789ab"},
		{name: "a release with a v", linked: "v0.6.2", module: "v0.6.1", want: "0.6.2"},
		{name: "a snapshot", linked: "0.6.2-next", module: "(devel)", want: "0.6.2-next"},
		{name: "invalid linked version", linked: "nightly", module: "v0.6.1", want: "0.6.1"},
		{name: "two numbers", module: "v1.2", want: cmdutil.Development},
		{name: "a leading zero", module: "v0.06.1", want: cmdutil.Development},
		{name: "trailing text", linked: "0.6.1 \r\nx: y", want: cmdutil.Development},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			info := &debug.BuildInfo{Main: debug.Module{Version: tt.module}, Settings: tt.settings}
			if got := chooseVersion(tt.linked, info); got != tt.want {
				t.Errorf("version: got %q; want %q", got, tt.want)
			}
			if commit, modified := buildRevision(info); commit != tt.revision || modified != tt.modified {
				t.Errorf("revision: got %q, modified %v; want %q, %v", commit, modified, tt.revision, tt.modified)
			}
		})
	}
	if got := chooseVersion("", nil); got != cmdutil.Development {
		t.Errorf("without build info: got %q; want %q", got, cmdutil.Development)
	}
	if cmdutil.Version == "" {
		t.Error("the version of this program is empty")
	}
}
