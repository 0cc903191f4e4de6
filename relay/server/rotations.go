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

func (c *call) lookUpRotations() error {
	var q struct {
		Keys member `json:"keys"`
	}
	if err := c.decode(&q); err != nil {
		return err
	}
	list, err := elements(q.Keys, relay.MaxRotationKeys)
	if err != nil {
		return err
	}
	keys := make([]wire.PublicKey, len(list))
	for i, m := range list {
		if keys[i], err = wire.ParsePublicKey(textOrEmpty(m)); err != nil {
			return &httpError{http.StatusBadRequest, "BAD_KEY", "bad public key"}
		}
	}
	records, more, err := c.relay.Rotations(c.ctx, keys)
	if err != nil {
		return err
	}
	b := append([]byte(`{"rotations":[`), bytes.Join(records, []byte{','})...)
	b = strconv.AppendBool(append(b, `],"more":`...), more)
	c.answer(http.StatusOK, append(b, '}'))
	return nil
}

func (c *call) publishRotations() error {
	var q struct {
		Rotations member `json:"rotations"`
	}
	if err := c.decode(&q); err != nil {
		return err
	}
	records, err := elements(q.Rotations, store.MaxPublishedRotations)
	if err != nil {
		return err
	}
	return c.answerOK(c.relay.PublishRotations(c.ctx, c.who, records))
}

// elements splits an array. It returns errBatch for any other value, and as
// soon as it finds more than limit elements.
func elements(array member, limit int) (list [][]byte, err error) {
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
