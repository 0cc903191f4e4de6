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
	var o object
	switch e.Kind {
	case relay.Accepted:
		return ofHost(tx, e, evidence.RelayAccepted, o.item(e.Item))
	case relay.Acked:
		if e.Count == 0 { // it was acknowledged before
			return nil
		}
		return ofHost(tx, e, evidence.RelayAcked, o.number("items", e.Count).number("seq", e.Seq))
	case relay.Expired, relay.Discarded: // by a person, before its time
		return ofHost(tx, e, evidence.RelayExpired, o.item(e.Item))
	case relay.Revoked:
		return ofRelay(tx, e, e.Host, evidence.RelayRevoked, o)
	case relay.Purged:
		return ofPurged(tx, e)
	case relay.Denied:
		if e.Host.IsZero() {
			o = o.number("hosts_at_least", e.Count)
		}
		return ofRelay(tx, e, e.Host, evidence.RelayDenied, o)
	case relay.DenyListed:
		return ofRelay(tx, e, e.Host, evidence.RelayDenied, o.number("entries", e.Count).text("source", e.Actor))
	case relay.Rotated:
		return ofRelay(tx, e, e.Host, evidence.RelayRotated, o.number("items", e.Count).text("new_host_pubkey", e.Other.String()))
	case relay.EpochRotated:
		return ofRelay(tx, e, e.Host, evidence.RelayEpoch, o.text("actor", e.Actor).text("epoch", e.Epoch))
	}
	return nil
}

// item are the facts of an item, without its target: the event is about that.
func (o object) item(it store.Item) object {
	return o.number("bytes", it.Size).text("item_id", it.ID).text("kind", it.Kind).text("sender_host", it.SenderHost).
		key("sender_pubkey", it.Sender).number("seq", it.Seq).hash("wire_hash", it.Hash)
}

// ofHost writes an event that a purge of its host removes. The relay fences it instead if
// the host is no longer live, because an earlier version may have tombstoned that key.
func ofHost(tx store.Tx, e relay.Effect, kind string, o object) error {
	host, in, err := known(tx, e.Host)
	if err != nil {
		return err
	}
	key := e.Host.String()
	fence := key
	if host.Key.IsZero() || !host.Live() {
		fence = in.RelayKey.String()
	}
	return tx.AddEvidence(event(Organization(in.RelayKey, host.Account), key, fence, kind, e.At, o.close()))
}

// ofRelay writes an event that stays: about the relay itself, or the end of a host.
func ofRelay(tx store.Tx, e relay.Effect, about wire.PublicKey, kind string, o object) error {
	host, in, err := known(tx, about)
	if err != nil {
		return err
	}
	return tx.AddEvidence(event(Organization(in.RelayKey, host.Account), cmp.Or(about, in.RelayKey).String(), in.RelayKey.String(), kind, e.At, o.close()))
}

// ofPurged writes an event that is fenced by a purged key. It is never projected: its
// fence makes the sink tombstone the earlier events about that key.
func ofPurged(tx store.Tx, e relay.Effect) error {
	host, in, err := known(tx, e.Host)
	if err != nil {
		return err
	}
	key := e.Host.String()
	return tx.AddEvidence(event(Organization(in.RelayKey, cmp.Or(host.Account, e.Account)), key, key, evidence.RelayRevoked, e.At, object(nil).close()))
}

// event puts an event together. The store gives it an id, and its place among those
// about the same.
func event(org uuid.UUID, about, fence, kind string, at time.Time, payload []byte) store.Evidence {
	return store.Evidence{Org: org, Aggregate: about, Type: kind, ResourceID: fence, At: at, Digest: sha256.Sum256(payload), Payload: string(payload)}
}

// known is what the store knows of a host, without a key when that is nothing, and of itself.
func known(tx store.Tx, key wire.PublicKey) (host store.Enrolment, in store.Info, err error) {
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
	return event(Organization(relayKey, ""), key, key, kind, at, payload), nil
}
