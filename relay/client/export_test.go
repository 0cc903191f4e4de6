package client

import "github.com/agentmbx/agentmbx/relay/util/testkit"

// On a loaded machine, net/http may need longer than the default to read an early response.
func init() { earlyResponseWait = testkit.Timeout }
