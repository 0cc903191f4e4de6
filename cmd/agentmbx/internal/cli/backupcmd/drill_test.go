package backupcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestDrillSaysWhatItsRPOMeans(t *testing.T) {
	r := drill.Receipt{Passed: true, TakenAt: time.Now(), RPO: 3600}
	printed := func() string {
		var out strings.Builder
		testkit.NoError(t, printDrill(cmdutil.Streams{Out: &out}, r))
		return out.String()
	}
	testkit.Contains(t, "a drill of the backup alone", printed(), "RPO 1h0m0s: the age of the backup")
	r.CoverMail(10 * time.Second)
	testkit.Contains(t, "a drill with the waiting mail", printed(), "RPO 10s: the age of the oldest mail")
}
