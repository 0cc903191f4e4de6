package daemon

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestHeartbeatResponses(t *testing.T) {
	t.Parallel()
	for body, accepted := range map[string]bool{
		"": true, "OK": true, "OK (rate limited)": true, `{"ok":true}`: true, `{"status":"up"}`: true, `{"ok":"yes"}`: true,
		"OK (not found)": false, "OK (not found)\n": false, `{"ok":false,"msg":"Monitor not found or not active."}`: false,
	} {
		testkit.Equal(t, body, checkHeartbeatResponse([]byte(body)) == nil, accepted)
	}
}
