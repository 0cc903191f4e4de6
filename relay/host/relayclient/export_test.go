package relayclient

import "github.com/agentmbx/agentmbx/relay/testkit"

// On a loaded machine, net/http may need longer than the default to read an early response.
func init() { earlyResponseWait = testkit.Timeout }
