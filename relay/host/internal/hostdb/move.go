package hostdb

import "github.com/agentmbx/agentmbx/relay/wire"

// Move is the result of the last attempt to follow a relay to the URL that it announces. Its
// JSON is a stored format.
type Move struct {
	From    string `json:"from"`
	To      string `json:"to"` // empty if the announcement is invalid
	TriedAt int64  `json:"tried_at"`
	Problem string `json:"problem"` // empty if the relay has proved its key at To
}

// LoadMove returns the stored Move, or the zero value if there is none.
func LoadMove(t *Tx) (Move, error) { return t.loadJSON[Move](moveFact, nil) }

// Save stores m.
func (m Move) Save(t *Tx) error { return t.saveJSON(moveFact, m) }

// Pin copies the old URL's pin to the new one, so that no other key is ever accepted there.
func (m Move) Pin(t *Tx) error {
	return t.Exec("INSERT OR REPLACE INTO relays (url, key, pin_source) SELECT ?2, key, pin_source FROM relays WHERE url = ?1", m.From, m.To)
}

// repinMove replaces the copy that Pin made of from's key. It leaves any other key at the new
// URL alone, because that URL may never have been proved.
func repinMove(t *Tx, from *Relay, key wire.PublicKey) error {
	m, err := LoadMove(t)
	if err != nil || m.From != from.URL {
		return err
	}
	return t.Exec("UPDATE relays SET key = ? WHERE url = ? AND key = ?", key[:], m.To, from.Key[:])
}

// Finish gives the new URL everything that is stored for the old one, so that nothing is
// pulled or pushed again. The old URL keeps only its pin.
//
// If a command has used the new URL or changed its pin since Pin, that state is newer. Finish
// then only forgets the move, and the host treats the URL as another relay.
func (m Move) Finish(t *Tx) error {
	unused, err := t.Exists(`SELECT 1 FROM relays a, relays b WHERE a.url = ? AND b.url = ?
		AND b.key = a.key AND b.expected = '' AND b.epoch = ''`, m.From, m.To)
	if err != nil {
		return err
	}
	if !unused {
		return Move{}.Save(t)
	}
	err = t.execAll([]string{
		"UPDATE OR REPLACE relays SET url = ?2, hold_until = 0 WHERE url = ?1",
		"UPDATE OR REPLACE links SET url = ?2 WHERE url = ?1",
		"UPDATE OR REPLACE sessions SET url = ?2 WHERE url = ?1",
		"UPDATE relay_sent SET relay = ?2 WHERE relay = ?1",
		"UPDATE quarantine SET relay = ?2 WHERE relay = ?1",
		"UPDATE rotations SET relay = ?2 WHERE relay = ?1",
	}, m.From, m.To)
	if err != nil {
		return err
	}
	back := Move{From: m.To, To: m.From}
	if err := back.Pin(t); err != nil {
		return err
	}
	if err := SetFact(t, RelayFact, m.To); err != nil {
		return err
	}
	if err := (Move{}).Save(t); err != nil {
		return err
	}
	return Audit(t, "relay.moved", m.From+" to "+m.To)
}
