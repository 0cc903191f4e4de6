package server

import (
	"bytes"
	"net/http"
	"strconv"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (c *call) handleLookUpRotations() error {
	var q struct {
		Keys jsonField `json:"keys"`
	}
	if err := c.decodeBody(&q); err != nil {
		return err
	}
	list, err := arrayElements(q.Keys, relay.MaxRotationKeys)
	if err != nil {
		return err
	}
	keys := make([]wire.PublicKey, len(list))
	for i, m := range list {
		if keys[i], err = wire.ParsePublicKey(stringOrEmpty(m)); err != nil {
			return &httpError{http.StatusBadRequest, "BAD_KEY", "bad public key"}
		}
	}
	records, more, err := c.relay.Rotations(c.ctx, keys)
	if err != nil {
		return err
	}
	b := append([]byte(`{"rotations":[`), bytes.Join(records, []byte{','})...)
	b = strconv.AppendBool(append(b, `],"more":`...), more)
	c.sendResponse(http.StatusOK, append(b, '}'))
	return nil
}

func (c *call) handlePublishRotations() error {
	var q struct {
		Rotations jsonField `json:"rotations"`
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
func arrayElements(array jsonField, limit int) (list [][]byte, err error) {
	dec := jsontext.NewDecoder(bytes.NewBuffer(array))
	if tok, err := dec.ReadToken(); err != nil || tok.Kind() != '[' {
		return nil, errBatch
	}
	for dec.PeekKind() != ']' {
		v, err := dec.ReadValue()
		if err != nil || len(list) == limit {
			return nil, errBatch
		}
		list = append(list, v.Clone())
	}
	return list, nil
}
