package hostdb

// A Fault classifies why an attempt to send failed, unless the peer was simply offline. It
// is stored with the queued row, and doctor uses it to choose its advice.
type Fault string

// The kinds of fault.
const (
	NoFault        Fault = ""
	FaultSession   Fault = "session"    // no session with the relay
	FaultPush      Fault = "push"       // the whole push failed
	FaultItem      Fault = "item"       // this item failed while the relay was responding
	FaultProxySize Fault = "proxy-size" // 413 for a single item
	FaultItemSize  Fault = "item-size"  // over the relay's max_item_bytes
	FaultQuota     Fault = "quota"
	FaultQuotaSize Fault = "quota-size" // over a quota that may have space for a smaller message
	FaultRate      Fault = "rate"
	FaultTarget    Fault = "target"   // the relay does not know the peer
	FaultSender    Fault = "sender"   // the peer does not accept this host's key
	FaultMessage   Fault = "message"  // the message cannot be read or sealed
	FaultNoRoute   Fault = "no-route" // the LAN is off and no relay is set
)

// DelaysLaterMail reports whether all of the peer's later mail waits for a message with this fault.
// It does not if the fault is the message's own, because that may never end.
func (f Fault) DelaysLaterMail() bool {
	switch f {
	case NoFault, FaultItem, FaultItemSize, FaultProxySize, FaultQuotaSize, FaultMessage:
		return false
	}
	return true
}

// IsAboutSize reports whether a message with this fault was too large for a limit.
func (f Fault) IsAboutSize() bool {
	return f == FaultItemSize || f == FaultProxySize || f == FaultQuotaSize
}

// AnyFailedPush reports whether a queued message for a host that is not paused has the fault FaultPush.
func AnyFailedPush(t *Tx) (bool, error) {
	return t.Exists("SELECT 1 FROM outbox WHERE fault = ? AND "+notPaused, string(FaultPush))
}

// RetryFailedPushes ends the backoff of the rows with the fault FaultPush.
func RetryFailedPushes(t *Tx) error { return retryNow(t, "fault = ?2", string(FaultPush)) }

// RepeatedFailures is the number of failures in a row that doctor reports.
const RepeatedFailures = 2

// ReceiptsUnsupported is stored as the error of a receipt whose peer is too old to accept it.
// Doctor matches this stored value, so it must not be reworded.
const ReceiptsUnsupported = "an older peer: it takes no receipts"

// retryNow ends the backoff of the queued messages and receipts that match the SQL
// condition where. arg is bound to ?2.
func retryNow(t *Tx, where, arg string) error {
	for _, q := range Queues {
		if err := t.Exec("UPDATE "+q.Table+" SET next_at = ?1 WHERE next_at > ?1 AND "+where, t.Now, arg); err != nil {
			return err
		}
	}
	return nil
}

// RetryRefusedByPeer ends the backoff of items for the given peers that failed with
// FaultTarget or FaultSender. It is called once the relay has accepted another item for
// those peers.
func RetryRefusedByPeer(t *Tx, hostIDs map[string]bool) error {
	for hostID := range hostIDs {
		if err := retryNow(t, "fault IN ('target', 'sender') AND fold = ?2", hostID); err != nil {
			return err
		}
	}
	return nil
}

// RetrySessionFaults ends the backoff of the rows that failed for lack of a session.
func RetrySessionFaults(t *Tx) error {
	return retryNow(t, "fault = ?2", string(FaultSession))
}

// RetryPeer ends the backoff of a peer's messages and receipts.
func RetryPeer(t *Tx, hostID string) error {
	return retryNow(t, "fold = ?2", hostID)
}

// RetryOfflinePeers ends the backoff of the rows that failed only because their peer was not on the LAN.
func RetryOfflinePeers(t *Tx) error {
	return retryNow(t, "fault = ?2", string(NoFault))
}

// RetryAllFaults ends the backoff of every row that has a fault.
func RetryAllFaults(t *Tx) error {
	return retryNow(t, "fault <> ?2", string(NoFault))
}
