package account

import (
	"os"
	"testing"

	"github.com/agentmbx/agentmbx/relay/host/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/testkit"
)

func TestMain(m *testing.M) {
	timeouts.Min = testkit.Timeout
	os.Exit(m.Run())
}
