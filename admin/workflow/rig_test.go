package workflow

import (
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/relay"
)

var byAnn = admin.Action{Actor: "ann", Reason: "a test"}

// newPrivateRig returns a relay whose hosts need approval, with a fake clock.
func newPrivateRig(t *testing.T) *admintest.Rig {
	return admintest.New(t, admintest.Options{Clock: admintest.NewClock(), Relay: func(o *relay.Options) { o.RequireApproval = true }})
}
