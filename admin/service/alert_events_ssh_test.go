package service

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestTokenAlertNamesTheSSHUser(t *testing.T) {
	t.Parallel()
	creator, isRemote := describeRemoteActor("ssh:ops via:sudo cli:claimed")
	testkit.Equal(t, "the creator", creator, "the SSH login ops")
	testkit.Equal(t, "remote", isRemote, true)
	_, isRemote = describeRemoteActor("socket ssh:claimed")
	testkit.Equal(t, "remote for a claim on the socket", isRemote, false)
}
