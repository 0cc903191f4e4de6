package embedded

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Producer records the relay's effects as events, each in the transaction of its effect.
// Events contain keys, host names, IDs, sizes, hashes and counts, but no mail content.
type Producer struct{}

var _ relay.Observer = Producer{}

// Observe implements [relay.Observer].
func (Producer) Observe(tx store.Tx, e relay.Effect) error {
	var o payloadBuilder
	switch e.Kind {
	case relay.Accepted:
		return addHostEvent(tx, e, evidence.RelayAccepted, o.addItem(e.Item))
	case relay.Acked:
		if e.Count == 0 { // a repeated ack
			return nil
		}
		return addHostEvent(tx, e, evidence.RelayAcked, o.addNumber("items", e.Count).addNumber("seq", e.Seq))
	case relay.Expired, relay.Discarded: // Discarded means that the operator removed it early
		return addHostEvent(tx, e, evidence.RelayExpired, o.addItem(e.Item))
	case relay.Revoked:
		return addRelayEvent(tx, e, e.Host, evidence.RelayRevoked, o)
	case relay.Purged:
		return addPurgeEvent(tx, e)
	case relay.Denied:
		if e.Host.IsZero() {
			o = o.addNumber("hosts_at_least", e.Count)
		}
		return addRelayEvent(tx, e, e.Host, evidence.RelayDenied, o)
	case relay.DenyListed:
		return addRelayEvent(tx, e, e.Host, evidence.RelayDenied, o.addNumber("entries", e.Count).addString("source", e.Actor))
	case relay.Rotated:
		return addRelayEvent(tx, e, e.Host, evidence.RelayRotated, o.addNumber("items", e.Count).addString("new_host_pubkey", e.Other.String()))
	case relay.EpochRotated:
		return addRelayEvent(tx, e, e.Host, evidence.RelayEpoch, o.addString("actor", e.Actor).addString("epoch", e.Epoch))
	}
	return nil
}

// addItem adds an item's metadata. It omits the target, which is the event's aggregate.
func (b payloadBuilder) addItem(it store.Item) payloadBuilder {
	return b.addNumber("bytes", it.Size).addString("item_id", it.ID).addString("kind", it.Kind).addString("sender_host", it.SenderHost).
		addKey("sender_pubkey", it.Sender).addNumber("seq", it.Seq).addHash("wire_hash", it.Hash)
}

// addHostEvent writes an event that is fenced by its host, so that a purge removes it. If
// the host is no longer live, the relay's key fences it instead, because an earlier version
// may have tombstoned the host's key.
func addHostEvent(tx store.Tx, e relay.Effect, kind string, b payloadBuilder) error {
	host, in, err := readHostAndInfo(tx, e.Host)
	if err != nil {
		return err
	}
	key := e.Host.String()
	fence := key
	if host.Key.IsZero() || !host.Live() {
		fence = in.RelayKey.String()
	}
	return tx.AddEvidence(newEvent(Organization(in.RelayKey, host.Account), key, fence, kind, e.At, b.close()))
}

// addRelayEvent writes an event that is fenced by the relay's key, so that no purge removes
// it. A zero about means the relay itself.
func addRelayEvent(tx store.Tx, e relay.Effect, about wire.PublicKey, kind string, b payloadBuilder) error {
	host, in, err := readHostAndInfo(tx, about)
	if err != nil {
		return err
	}
	return tx.AddEvidence(newEvent(Organization(in.RelayKey, host.Account), cmp.Or(about, in.RelayKey).String(), in.RelayKey.String(), kind, e.At, b.close()))
}

// addPurgeEvent writes an event that is fenced by a purged key. It is never projected: its
// fence makes the sink tombstone the earlier events about that key.
func addPurgeEvent(tx store.Tx, e relay.Effect) error {
	host, in, err := readHostAndInfo(tx, e.Host)
	if err != nil {
		return err
	}
	key := e.Host.String()
	return tx.AddEvidence(newEvent(Organization(in.RelayKey, cmp.Or(host.Account, e.Account)), key, key, evidence.RelayRevoked, e.At, payloadBuilder(nil).close()))
}

// newEvent builds an event. The store assigns its ID and its sequence number in the aggregate.
func newEvent(org uuid.UUID, about, fence, kind string, at time.Time, payload []byte) store.Evidence {
	return store.Evidence{Org: org, Aggregate: about, Type: kind, ResourceID: fence, At: at, Digest: sha256.Sum256(payload), Payload: string(payload)}
}

// readHostAndInfo returns a host's enrolment, which is zero for an unknown host, and the
// store's Info.
func readHostAndInfo(tx store.Tx, key wire.PublicKey) (host store.Enrolment, in store.Info, err error) {
	if in, err = tx.Info(); err != nil {
		return host, in, err
	}
	host, err = tx.Enrolment(key)
	if errors.Is(err, store.ErrNotFound) {
		return store.Enrolment{}, in, nil
	}
	return host, in, err
}

// Organization returns the org_id for events about an account's hosts. Pass "" for hosts
// without an account and for the relay itself. An account that is a UUID is used as it is.
// Otherwise the result is the version 5 UUID of agentmbx:account:NAME or agentmbx:relay:KEY
// in the URL namespace.
func Organization(relayKey wire.PublicKey, account string) uuid.UUID {
	if account == "" {
		return uuid.NewSHA1(uuid.NameSpaceURL, []byte("agentmbx:relay:"+relayKey.String()))
	}
	if id, err := uuid.Parse(account); err == nil && len(account) == 36 && id != uuid.Nil {
		return id
	}
	return uuid.NewSHA1(uuid.NameSpaceURL, []byte("agentmbx:account:"+account))
}

// NewRelayEvent builds an event about the relay itself that has no relay.Effect, such as a backup.
// facts holds the payload's members, which are strings and numbers.
func NewRelayEvent(relayKey wire.PublicKey, kind string, at time.Time, facts map[string]any) (store.Evidence, error) {
	payload, err := json.Marshal(facts)
	if err == nil {
		payload, err = wire.Canonical(payload)
	}
	if err != nil {
		return store.Evidence{}, fmt.Errorf("event %s: %w", kind, err)
	}
	key := relayKey.String()
	return newEvent(Organization(relayKey, ""), key, key, kind, at, payload), nil
}
