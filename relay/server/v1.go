package server

import (
	"encoding/json"
	"errors"
	"net/http"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (c *call) handlePushV1() error {
	wires, err := wire.ParseV1Push(c.body, int(c.relay.Limits().MaxBatch))
	var res relay.V1Result
	switch {
	case errors.Is(err, wire.ErrOverBatch): // reported like any push that stored nothing
		res, err = c.relay.OverBatchV1(), nil
	case errors.Is(err, wire.ErrBadBatch):
		return errBatch
	case err != nil:
		return errJSON
	default:
		if res, err = c.relay.PushV1(c.ctx, c.caller, wires); err != nil {
			return err
		}
	}
	status := http.StatusOK
	b := appendInt([]byte(`{"stored":`), int64(res.Stored))
	if res.Error != "" {
		b = wire.AppendString(append(b, `,"error":`...), res.Error)
		if res.Stored == 0 {
			status = http.StatusRequestEntityTooLarge
		}
	}
	c.sendResponse(status, append(b, '}'))
	return nil
}

func (c *call) handlePullV1() error {
	got, err := c.queryParams("after")
	if err != nil {
		return err
	}
	after, err := integerParam(got, "after")
	if err != nil {
		return err
	}
	c.releaseBody()
	poll := c.relay.StartPoll(c.caller, relay.PullQuery{After: after, MaxBytes: relay.DefaultPageBytes, Version: c.hostVersion()})
	defer poll.Close()
	p, _, err := c.readPage(poll)
	if err != nil {
		return err
	}
	c.sendPage(func(out *pageWriter) { out.appendV1Page(p.V1()) })
	return nil
}

func (p *pageWriter) appendV1Page(v1 relay.V1Page) {
	p.b = append(p.b, `{"items":[`...)
	for i := range v1.Items {
		it := &v1.Items[i]
		p.b = appendComma(p.b, i)
		p.b = appendInt(append(p.b, `{"seq":`...), it.Seq)
		p.b = append(p.b, `,"envelope":`...)
		p.appendRaw(it.Wire) // the JSON that was pushed
		p.b = wire.AppendString(append(p.b, `,"from":`...), it.SenderHost)
		p.b = append(p.b, '}')
		p.flushIfFull()
	}
	p.b = appendInt(append(p.b, `],"cursor":`...), v1.Cursor)
	p.b = append(p.b, '}')
}

func (c *call) handleAckV1() error {
	var q struct {
		Cursor json.RawMessage `json:"cursor"`
	}
	if err := c.decodeBody(&q); err != nil {
		return err
	}
	return c.sendOK(c.relay.AckV1(c.ctx, c.caller, numberField(q.Cursor)))
}
