package server

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"net/http"
	"strconv"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (c *call) handleLookUpRotations() error {
	q := struct {
		Keys   json.RawMessage `json:"keys"`
		Former json.RawMessage `json:"former"`
		Watch  json.RawMessage `json:"watch"`
	}{Former: json.RawMessage("[]")}
	if err := c.decodeBody(&q); err != nil {
		return err
	}
	keys, err := keyArray(q.Keys, relay.MaxRotationKeys)
	if err != nil {
		return err
	}
	former, err := keyArray(q.Former, relay.MaxFormerKeys)
	if err != nil {
		return err
	}
	var l relay.PeerLookup
	if string(q.Watch) == "true" {
		l, err = c.relay.WatchPeers(c.ctx, c.caller, keys, former)
	} else {
		l, err = c.relay.LookUpPeers(c.ctx, keys, former)
	}
	if err != nil {
		return err
	}
	b := append([]byte(`{"rotations":[`), bytes.Join(l.Records, []byte{','})...)
	b = strconv.AppendBool(append(b, `],"more":`...), l.More)
	if len(l.Revoked) > 0 {
		list, err := wire.Marshal(l.Revoked)
		if err != nil {
			return err
		}
		b = append(append(b, `,"revoked":`...), list...)
	}
	if l.Stolen != nil {
		b = append(append(b, `,"stolen":`...), l.Stolen...)
	}
	if l.PeersTag != "" {
		b = wire.AppendString(append(b, `,"peers_tag":`...), l.PeersTag)
	}
	c.sendResponse(http.StatusOK, append(b, '}'))
	return nil
}

// keyArray parses an array of keys in a lookup.
func keyArray(array json.RawMessage, limit int) ([]wire.PublicKey, error) {
	list, err := arrayElements(array, limit)
	if err != nil {
		return nil, err
	}
	keys := make([]wire.PublicKey, len(list))
	for i, m := range list {
		if keys[i], err = wire.ParsePublicKey(stringOrEmpty(m)); err != nil {
			return nil, &httpError{http.StatusBadRequest, "BAD_KEY", "bad public key"}
		}
	}
	return keys, nil
}

func (c *call) handlePublishRotations() error {
	var q struct {
		Rotations json.RawMessage `json:"rotations"`
	}
	if err := c.decodeBody(&q); err != nil {
		return err
	}
	records, err := arrayElements(q.Rotations, store.MaxPublishedRotations)
	if err != nil {
		return err
	}
	return c.sendOK(c.relay.PublishRotations(c.ctx, c.caller, records))
}

// arrayElements splits an array. It returns errBatch for any other value, and as
// soon as it finds more than limit elements.
func arrayElements(array json.RawMessage, limit int) (list [][]byte, err error) {
	dec := jsontext.NewDecoder(bytes.NewBuffer(array), jsontext.AllowDuplicateNames(true)) // decodeBody has checked them
	if tok, err := dec.ReadToken(); err != nil || tok.Kind() != '[' {
		return nil, errBatch
	}
	for dec.PeekKind() != ']' {
		v, err := dec.ReadValue()
		if err != nil || len(list) == limit {
			return nil, errBatch
		}
		end := int(dec.InputOffset())
		list = append(list, array[end-len(v):end])
	}
	return list, nil
}
