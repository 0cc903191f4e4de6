// Package holdlog reads an operator's holds, discards and releases from the relay log.
//
// Stores before version 0.8.0 record them nowhere else, and only the log has the actor and the
// reason of a discard. A relay replays the log to fill state.PolicyWithheld, and a restore
// replays the log of the store that it replaces.
package holdlog

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The kinds of log entry that this package reads.
const (
	Hold    = "hold"
	Discard = "discard"
	Release = "release"
)

// Entry is a log entry for items that an operator held, discarded or released.
type Entry struct {
	Op string    `json:"-"` // Hold, Discard or Release
	At time.Time `json:"-"`

	V      int     `json:"v"`
	Type   string  `json:"type"`
	Actor  string  `json:"actor"`
	Reason string  `json:"reason"`
	Items  int     `json:"items"` // in all groups
	Groups []Group `json:"groups"`
}

// Group lists items from one sender to one target.
type Group struct {
	Target wire.PublicKey `json:"target"`
	Sender wire.PublicKey `json:"sender"`
	Items  []Item         `json:"items"`
}

// Item is an item in a Group.
type Item struct {
	ID  string `json:"id"`
	Seq int64  `json:"seq"`
}

// Parse decodes a log entry without validating it.
func Parse(logged store.Op) (Entry, error) {
	e := Entry{Op: logged.Op, At: logged.At}
	err := json.Unmarshal(logged.Receipt, &e)
	return e, err
}

// Validate returns an error unless the entry identifies every item that it counts.
func (e Entry) Validate() error {
	if e.V != 1 || e.Type != "relay-"+e.Op {
		return fmt.Errorf("unexpected type %q or version %d", e.Type, e.V)
	}
	listed := 0
	for _, g := range e.Groups {
		for _, it := range g.Items {
			if it.ID == "" || g.Target.IsZero() || g.Sender.IsZero() {
				return errors.New("an item has no id, target or sender")
			}
		}
		listed += len(g.Items)
	}
	if listed != e.Items {
		return fmt.Errorf("the entry lists %s, expected %d", display.Plural(listed, "item"), e.Items)
	}
	return nil
}

// Action is what an operator did to one copy of an item.
type Action struct {
	Op             string // Hold, Discard or Release
	At             time.Time
	Actor, Reason  string
	Sender, Target wire.PublicKey // as logged; either may have been rotated since
	ItemID         string
}

// Replay returns the action that decides the state of each copy that the entries name, in the
// order in which they first name it. That is its last action, except that a hold does not undo a
// discard. entries must be oldest first.
//
// currentKey returns the last key that a key was rotated to. Replay calls it once for each key.
func Replay(entries []Entry, currentKey func(wire.PublicKey) (wire.PublicKey, error)) ([]Action, error) {
	current, err := currentKeys(entries, currentKey)
	if err != nil {
		return nil, err
	}
	type copyName struct {
		sender, target wire.PublicKey
		itemID         string
	}
	var actions []Action
	index := map[copyName]int{} // in actions
	for _, e := range entries {
		for _, a := range e.actions() {
			name := copyName{current[a.Sender], current[a.Target], a.ItemID}
			i, seen := index[name]
			if !seen {
				index[name] = len(actions)
				actions = append(actions, a)
			} else if a.Op != Hold || actions[i].Op != Discard {
				actions[i] = a
			}
		}
	}
	return actions, nil
}

func (e Entry) actions() (list []Action) {
	for _, g := range e.Groups {
		for _, it := range g.Items {
			list = append(list, Action{Op: e.Op, At: e.At, Actor: e.Actor, Reason: e.Reason, Sender: g.Sender, Target: g.Target, ItemID: it.ID})
		}
	}
	return list
}

// currentKeys maps each key in the entries to its host's current key.
func currentKeys(entries []Entry, currentKey func(wire.PublicKey) (wire.PublicKey, error)) (map[wire.PublicKey]wire.PublicKey, error) {
	current := map[wire.PublicKey]wire.PublicKey{}
	for _, e := range entries {
		for _, g := range e.Groups {
			for _, key := range []wire.PublicKey{g.Target, g.Sender} {
				if _, known := current[key]; known {
					continue
				}
				newest, err := currentKey(key)
				if err != nil {
					return nil, err
				}
				current[key] = newest
			}
		}
	}
	return current, nil
}
