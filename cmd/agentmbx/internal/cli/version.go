package cli

import (
	"encoding/json"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/buildinfo"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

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
	f := buildinfo.Read()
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
