package host

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A wait has time to spare until its mail arrives. It passes one of these functions to
// hostdb.DB.Prepare, to compile the statements and build the JSON decoders that only mail would reach.
// Add any new statement of that path here.

// prepareListing prepares what turns a delivery into a Message.
func prepareListing(t *hostdb.Tx) error {
	_, errEnvelope := storedEnvelope([]byte(`{"to":[],"meta":{},"sig":{}}`))
	_, errDelivery := messageIn(t, hostdb.Delivery{})
	return errors.Join(errEnvelope, errDelivery)
}

// prepareClaim prepares claimMessage.
func (a Agent) prepareClaim(t *hostdb.Tx) error {
	_, _, errDelivery := hostdb.FindDelivery(t, "", "")
	_, errPeer := hostdb.FindPeer(t, "")
	_, errSize := hostdb.Size(t)
	return errors.Join(errDelivery, errPeer, errSize,
		prepareListing(t),
		hostdb.LeaseOn("", "").Save(t, hostdb.Lease{}),
		hostdb.MarkMailboxServed(t, ""),
		hostdb.SetDeliveryState(t, "", "", "", "", ""),
		hostdb.MarkMailboxUsed(t, ""),
		a.host.queueLaterReceipt(t, "", "", wire.Receipt{State: StateRead}, ""))
}
