package backupcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Without the check, cron would not report a relay that has started empty.
func TestUncheckedCopiesWarnEvenIfQuiet(t *testing.T) {
	var stderr strings.Builder
	cmd := new(cobra.Command)
	streams := cmdutil.BindQuiet(cmdutil.Streams{Err: &stderr}, cmd)
	testkit.NoError(t, cmd.Flags().Set("quiet", "true"))
	folder := copyFolder{dir: t.TempDir()}
	folder.review(t.Context(), streams, nil, backup.Manifest{RelayKey: "malformed", StoreCreated: time.Unix(1, 0)})
	testkit.Contains(t, "stderr", stderr.String(), "older copies were not checked")
}
