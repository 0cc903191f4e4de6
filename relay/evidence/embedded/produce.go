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

// Producer writes what a relay does, each effect in its own transaction. What it writes
// names keys, hosts, ids, sizes, hashes and counts, and nothing of a mail.
type Producer struct{}

var _ relay.Observer = Producer{}

// Observe is relay.Observer's. Members of a payload stand in the order of their names.
func (Producer) Observe(tx store.Tx, e relay.Effect) error {
	var o payloadBuilder
	switch e.Kind {
	case relay.Accepted:
		return addHostEvent(tx, e, evidence.RelayAccepted, o.addItem(e.Item))
	case relay.Acked:
		if e.Count == 0 { // it was acknowledged before
			return nil
		}
		return addHostEvent(tx, e, evidence.RelayAcked, o.addNumber("items", e.Count).addNumber("seq", e.Seq))
	case relay.Expired, relay.Discarded: // by a person, before its time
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

// addItem are the facts of an item, without its target: the event is about that.
func (o payloadBuilder) addItem(it store.Item) payloadBuilder {
	return o.addNumber("bytes", it.Size).addString("item_id", it.ID).addString("kind", it.Kind).addString("sender_host", it.SenderHost).
		addKey("sender_pubkey", it.Sender).addNumber("seq", it.Seq).addHash("wire_hash", it.Hash)
}

// addHostEvent writes an event that a purge of its host removes. The relay fences it instead if
// the host is no longer live, because an earlier version may have tombstoned that key.
func addHostEvent(tx store.Tx, e relay.Effect, kind string, o payloadBuilder) error {
	host, in, err := readHostAndInfo(tx, e.Host)
	if err != nil {
		return err
	}
	key := e.Host.String()
	fence := key
	if host.Key.IsZero() || !host.Live() {
		fence = in.RelayKey.String()
	}
	return tx.AddEvidence(newEvent(Organization(in.RelayKey, host.Account), key, fence, kind, e.At, o.close()))
}

// addRelayEvent writes an event that stays: about the relay itself, or the end of a host.
func addRelayEvent(tx store.Tx, e relay.Effect, about wire.PublicKey, kind string, o payloadBuilder) error {
	host, in, err := readHostAndInfo(tx, about)
	if err != nil {
		return err
	}
	return tx.AddEvidence(newEvent(Organization(in.RelayKey, host.Account), cmp.Or(about, in.RelayKey).String(), in.RelayKey.String(), kind, e.At, o.close()))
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

// newEvent puts an event together. The store gives it an id, and its place among those
// about the same.
func newEvent(org uuid.UUID, about, fence, kind string, at time.Time, payload []byte) store.Evidence {
	return store.Evidence{Org: org, Aggregate: about, Type: kind, ResourceID: fence, At: at, Digest: sha256.Sum256(payload), Payload: string(payload)}
}

// readHostAndInfo is what the store knows of a host, without a key when that is nothing, and of itself.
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

// Organization is the org_id of a relay's events about hosts of an account; "" for
// those of none, and for the relay itself. An account that is a UUID is it. Others are
// named in the UUIDs of version 5 of URLs: agentmbx:account:NAME, agentmbx:relay:KEY.
func Organization(relayKey wire.PublicKey, account string) uuid.UUID {
	if account == "" {
		return uuid.NewSHA1(uuid.NameSpaceURL, []byte("agentmbx:relay:"+relayKey.String()))
	}
	if id, err := uuid.Parse(account); err == nil && len(account) == 36 && id != uuid.Nil {
		return id
	}
	return uuid.NewSHA1(uuid.NameSpaceURL, []byte("agentmbx:account:"+account))
}

// About is an event about the relay itself whose facts are no effect of it: strings and
// numbers, by the names that they have in the payload.
func About(relayKey wire.PublicKey, kind string, at time.Time, facts map[string]any) (store.Evidence, error) {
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
