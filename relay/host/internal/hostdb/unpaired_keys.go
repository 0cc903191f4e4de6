package hostdb

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxUnpairedKeys bounds the keys that a host with many CI jobs remembers.
const maxUnpairedKeys = 10_000

// RememberKeys keeps the keys of a peer that is about to be deleted, and forgets the oldest of very many.
func RememberKeys(t *Tx, p *Peer) error {
	keys, err := KeysOf(t, p)
	for _, key := range keys {
		err = errors.Join(err, SetFact(t, unpairedKeyFact+p.HostID+" "+key.String(), t.Now))
	}
	if err != nil {
		return err
	}
	return t.Exec("DELETE FROM facts WHERE name IN (SELECT name FROM facts WHERE name GLOB '"+unpairedKeyFact+
		"*' ORDER BY CAST(value AS INTEGER) DESC LIMIT -1 OFFSET ?)", maxUnpairedKeys)
}

// UnpairedKeys returns the keys of the former peers with a host ID, newest first. They grant nothing.
func UnpairedKeys(t *Tx, hostID string) (keys []wire.PublicKey, err error) {
	// "!" follows the space in ASCII.
	texts, err := t.Column[string]("SELECT substr(name, length(?1) + 2) FROM facts WHERE name > ?1 || ' ' AND name < ?1 || '!' ORDER BY CAST(value AS INTEGER) DESC",
		unpairedKeyFact+hostID)
	for _, text := range texts {
		if key, malformed := wire.ParsePublicKey(text); malformed == nil {
			keys = append(keys, key)
		}
	}
	return keys, err
}
