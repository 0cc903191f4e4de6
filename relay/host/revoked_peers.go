package host

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// recordRevocation marks the peer that has or had key, and alerts the owner the first time.
// The pairing stays, because a relay has no authority over it.
func (h *Host) recordRevocation(ctx context.Context, key wire.PublicKey) error {
	return h.db.Write(ctx, func(t *tx) error {
		p, err := hostdb.PeerWithKey(t, key)
		if err != nil || p == nil || p.Revoked {
			return err
		}
		problem, fix := doctor.DescribeRevoked(p.Name)
		if err := hostdb.MarkRevoked(t, p); err != nil {
			return err
		}
		if err := h.storeAlert(t, "owner", "Revoked at the relay: "+p.Name, problem+";\n"+fix+"\n"); err != nil {
			return err
		}
		return hostdb.Audit(t, "peer.revoked", p.Name+" "+key.Fingerprint())
	})
}
