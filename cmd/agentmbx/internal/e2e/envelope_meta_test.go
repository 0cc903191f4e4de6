package e2e

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestMailWithUnknownMetaValuesSurvivesARestore(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	e := r.alpha.Draft(r.beta.Host, "subject", "body")
	e.Meta.Origin, e.Meta.SenderVerification = "cloud", "cloud-delegated"
	raw := testkit.Must(wire.Seal(e, r.beta.Enc.Public(), r.alpha.Key, r.alpha.Name))
	results := testkit.Must(r.alpha.push(r.url, r.key, pushItem{"envelope", e.ID, []pushTarget{{r.beta.Pub().String(), wire.EncodeBase64(raw)}}}))
	testkit.Equal(t, "the push", results[0].Status, "accepted")
	r.backup()
	r.run("drill").want(t, 0, "drill passed")
	r.loseVolume()
	r.serve()
	wantPull(t, r.beta, r.process, 1)
}
