package server

import (
	"encoding/json"
	"errors"
	"net/http"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (c *call) handlePush() error {
	limits := c.relay.Limits()
	items, err := wire.ParsePush(c.body, int(limits.MaxBatch), int(limits.MaxTargets))
	switch {
	case errors.Is(err, wire.ErrBadBatch):
		return errBatch
	case err != nil:
		return errJSON
	}
	if err := c.growBatch(items, limits); err != nil {
		return err
	}
	results, err := c.relay.Push(c.ctx, c.caller, items)
	if err != nil {
		return err
	}
	size := 16
	for i := range results {
		size += 128 + len(results[i].ItemID) + len(results[i].Accept) + 128*len(results[i].Targets)
	}
	c.sendResponse(http.StatusOK, appendResults(make([]byte, 0, size), results))
	return nil
}

func appendResults(b []byte, results []relay.PushResult) []byte {
	b = append(b, `{"results":[`...)
	for i := range results {
		res := &results[i]
		b = appendComma(b, i)
		b = wire.AppendString(append(b, `{"item_id":`...), res.ItemID)
		b = wire.AppendString(append(b, `,"status":`...), res.Status)
		b = append(b, `,"targets":[`...)
		for j, t := range res.Targets {
			b = appendComma(b, j)
			b = wire.AppendString(append(b, `{"host_pubkey":`...), t.HostPubkey.String())
			b = append(appendInt(append(b, `,"seq":`...), t.Seq), '}')
		}
		b = append(b, ']')
		if res.Accept != nil {
			b = append(append(b, `,"accept":`...), res.Accept...)
			b = wire.AppendString(append(b, `,"sig":`...), res.Sig)
		}
		b = append(b, '}')
	}
	return append(b, `]}`...)
}

func (c *call) handleAck() error {
	var q struct {
		Epoch   json.RawMessage `json:"epoch"`
		Through json.RawMessage `json:"through"`
	}
	if err := c.decodeBody(&q); err != nil {
		return err
	}
	// An epoch that is not a string is treated as a stale epoch.
	a, err := c.relay.Ack(c.ctx, c.caller, stringOrEmpty(q.Epoch), numberField(q.Through))
	if err != nil {
		return err
	}
	b := appendInt([]byte(`{"acked_through":`), a.AckedThrough)
	b = appendInt(append(b, `,"deleted":`...), a.Deleted)
	b = appendInt(append(b, `,"head_seq":`...), a.HeadSeq)
	c.sendResponse(http.StatusOK, append(b, '}'))
	return nil
}
