package host

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestUnknownMetaValuesArriveWithoutMoreTrust(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	sender, to := w.rogue("beta", alpha), wireHost(alpha)
	for origin, want := range map[string]string{"": "", "agent": "agent", "external": "external", "owner": "external"} {
		e := sender.Draft(to, "subject", "body")
		e.Meta.Origin, e.Meta.SenderVerification = origin, "cloud-delegated"
		raw := testkit.Must(wire.Seal(e, to.Enc.Public(), sender.Key, sender.Name))
		testkit.Equal(t, "the result", sender.sendEnvelopes(alpha, raw)[0], "accepted")
		m := testkit.Must(alpha.Read(t.Context(), "reviewer", e.ID))
		testkit.Equal(t, "the origin "+origin, m.Meta.Origin, want)
		testkit.Equal(t, "the verification", m.Meta.SenderVerification, "cloud-delegated")
	}
}
