package connect

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// noContextSelected marks a command that uses the default store although the user has contexts.
const noContextSelected = "no-context-selected"

// explainNoStore returns err, unless such a command found no store. It was then probably meant for
// another relay, as when it is pasted from an alert, so the error names the contexts. Its kind stays.
func explainNoStore(cmd *cobra.Command, err error) error {
	if !errors.Is(err, store.ErrNoStore) || !cmdutil.HasAnnotation(cmd, noContextSelected) {
		return err
	}
	all, readErr := config.ReadContexts()
	if readErr != nil {
		return errors.Join(err, readErr)
	}
	var choices []string
	for _, c := range all.List {
		if c.RemoteURL() == "" || cmd.Flag("url") != nil {
			choices = append(choices, "--context "+c.Name)
		}
	}
	next := "run this command on the relay's own machine"
	if len(choices) > 0 {
		next = "add " + strings.Join(choices, " or ")
	}
	return errkind.With(errkind.Of(err), fmt.Errorf("%w on this machine: %s; %sif this machine has lost its store, see agentmbx relay restore -h",
		store.ErrNoStore, next, config.ServiceHint()))
}
