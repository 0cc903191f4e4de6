package hostdb

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// WasLinkUsed reports whether the link with a digest has worked on this host.
func WasLinkUsed(t *Tx, digest string) (bool, error) {
	return hasFact(t, usedLinkFact+digest)
}

// MarkLinkUsed records that a link has worked on this host. It returns a message ID that is the
// same in every call for that link.
func MarkLinkUsed(t *Tx, digest string) (id string, err error) {
	if id, err = Fact(t, usedLinkFact+digest); err != nil || id != "" {
		return id, err
	}
	id = wire.NewID(time.UnixMilli(t.Now))
	return id, SetFact(t, usedLinkFact+digest, id)
}

// LinkEvent is another host's attempt to use one of this host's links.
type LinkEvent struct {
	Text    string `json:"text"`
	Refused bool   `json:"refused,omitzero"`
	Serial  int64  `json:"serial,omitzero"` // of the new member, if the host joined this host's group
}

// LinkAlert is the content of an alert about links.
type LinkAlert struct {
	ID     string      `json:"id"`
	Events []LinkEvent `json:"events"`
	Gone   int         `json:"gone,omitzero"` // former members that only the alerts which it replaced name
}

// LinkEvents holds the events since the last alert about them.
type LinkEvents struct {
	Events    []LinkEvent `json:"events,omitempty"`
	AlertedAt int64       `json:"alerted_at"`
	Last      LinkAlert   `json:"last,omitzero"`
}

// LoadLinkEvents returns the stored events.
func LoadLinkEvents(t *Tx) (LinkEvents, error) { return t.loadJSON[LinkEvents](linkEventsFact, nil) }

// AddLinkEvent stores an event for the next alert.
func AddLinkEvent(t *Tx, e LinkEvent) error {
	l, err := LoadLinkEvents(t)
	if err != nil {
		return err
	}
	l.Events = append(l.Events, e)
	return t.saveJSON(linkEventsFact, l)
}

// RecordLinkAlert records an alert that has all the stored events, and deletes them.
func RecordLinkAlert(t *Tx, alert LinkAlert) error {
	return t.saveJSON(linkEventsFact, LinkEvents{AlertedAt: t.Now, Last: alert})
}
