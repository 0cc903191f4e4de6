package account

import (
	"os"
	"testing"

	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestMain(m *testing.M) {
	timeouts.Min = testkit.Timeout
	os.Exit(m.Run())
}
