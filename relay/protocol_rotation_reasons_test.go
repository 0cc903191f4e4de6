package relay_test

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestRefusedRotationSaysWhatBecameOfTheOldKey(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	rotated, revoked, stolen := r.enrol("laptop"), r.enrol("laptop"), r.enrol("laptop")
	successor := r.rotated(rotated)
	r.rotated(successor)
	r.revoke(revoked)
	r.revoke(r.rotated(stolen))
	published, publisher := wiretest.NewHost("laptop"), r.enrol("laptop")
	r.publishChain(published, publisher)

	other := wiretest.NewHost("laptop")
	for _, tt := range []struct {
		name      string
		old, next *wiretest.Host
		want      string
	}{
		{"unknown", wiretest.NewHost("laptop"), other, wire.ReasonKeyUnknown},
		{"repeated", rotated, successor, wire.ReasonRotationApplied},
		{"rotated", rotated, other, wire.ReasonKeyRotated},
		{"revoked", revoked, other, wire.ReasonKeyRevoked},
		{"rotated, then revoked", stolen, other, wire.ReasonKeyRotated},
		{"published", published, publisher, wire.ReasonRotationApplied},
		{"published to another key", published, other, wire.ReasonKeyRotated},
	} {
		_, err := r.rotate(tt.old, tt.next)
		same(t, tt.name, refused(t, tt.name, err, relay.NotFound, "NOT_ENROLLED").Reason, tt.want)
	}
	for h, want := range map[*wiretest.Host]string{rotated: wire.ReasonKeyRotated, revoked: wire.ReasonKeyRevoked} {
		same(t, "reason", refused(t, "enrol", r.tryEnrol(h, ""), relay.Forbidden, "REVOKED").Reason, want)
	}
}
