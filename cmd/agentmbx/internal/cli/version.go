package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// SetVersion sets the program's version from the linker's value or the build information.
func SetVersion(linked string) {
	info, _ := debug.ReadBuildInfo()
	cmdutil.Version = chooseVersion(linked, info)
}

// versionOutput is what `version --json` prints.
type versionOutput struct {
	Version  string `json:"version"`
	Revision string `json:"revision,omitempty"` // the commit it was built from, when Go knew it
	Modified bool   `json:"modified"`           // built from files that differ from that commit
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

func newVersion(e cmdutil.Streams) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print the version of this program",
		Example: `  agentmbx version
  agentmbx version --json`,
		RunE: func(*cobra.Command, []string) error { return runVersion(e.Out, asJSON) },
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

// addVersionFlag makes "agentmbx --version" print what "agentmbx version" does.
func addVersionFlag(e cmdutil.Streams, root *cobra.Command) {
	show := root.Flags().BoolP("version", "v", false, "print the version")
	root.RunE = func(*cobra.Command, []string) error {
		if *show {
			return runVersion(e.Out, false)
		}
		return root.Help()
	}
}

func runVersion(out io.Writer, asJSON bool) error {
	f := readVersion()
	if asJSON {
		return json.NewEncoder(out).Encode(f)
	}
	line := "agentmbx " + f.Version
	if f.Revision != "" {
		line += " " + f.Revision[:min(12, len(f.Revision))]
		if f.Modified {
			line += " (modified)"
		}
	}
	_, err := fmt.Fprintf(out, "%s %s %s\n", line, f.Go, f.Platform)
	return err
}

func readVersion() versionOutput {
	info, _ := debug.ReadBuildInfo()
	f := versionOutput{Version: cmdutil.Version, Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	f.Revision, f.Modified = buildRevision(info)
	return f
}

var (
	// releasePattern is a version that was given a name: three numbers, and what makes
	// it one before a release. What stands behind a + says how it was built.
	releasePattern = regexp.MustCompile(`^v?((?:0|[1-9][0-9]*)\.(?:0|[1-9][0-9]*)\.(?:0|[1-9][0-9]*)(?:-[0-9A-Za-z.-]+)?)(?:\+[0-9A-Za-z.-]+)?$`)

	// pseudoVersionPattern is what Go makes up for a commit without a tag: its time and hash.
	pseudoVersionPattern = regexp.MustCompile(`[.-][0-9]{14}-([0-9a-f]{12})(?:\+[0-9A-Za-z.-]+)?$`)
)

// chooseVersion returns the version that the linker set; else that of the module,
// as in `go install module@v0.6.1` or a build of a tagged commit; else that of the
// development. It is always of the form 1.2.3 or 1.2.3-rc.1: hosts parse it, and a
// pseudo-version, which would be 0.0.0-something there, is told as a revision.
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
	return cmdutil.Development // (devel), or nothing
}

// buildRevision returns the commit that the program was built from, and whether files
// differed from it.
func buildRevision(info *debug.BuildInfo) (commit string, modified bool) {
	if info == nil {
		return "", false
	}
	if m := pseudoVersionPattern.FindStringSubmatch(info.Main.Version); m != nil {
		commit = m[1] // of a module that was fetched nothing else is known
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
