package server

import (
	"context"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// mayBeLegacy reports whether the client may be an AgentMBX 0.5.x host. A proxy can replace
// the header, so whatever the relay does for such a host must be harmless to any other.
func (c *call) mayBeLegacy() bool { return c.r.UserAgent() != "agentmbx" }

// hostVersion returns the caller's relay.Presence.Version.
func (c *call) hostVersion() string {
	stated := c.r.Header.Get(wire.HeaderVersion)
	switch {
	case wire.ValidVersion(stated):
		return stated
	case stated == "" && !c.mayBeLegacy():
		return relay.VersionOlder
	}
	return relay.VersionUnknown
}

// readInfo returns the info for the caller, or for any client if there is none.
func (c *call) readInfo() (relay.Info, error) {
	switch {
	case !c.authenticated:
		return c.relay.Info(c.ctx, nil)
	case c.mayBeLegacy():
		return c.relay.LegacyInfo(c.ctx, c.caller)
	}
	return c.relay.Info(c.ctx, &c.caller)
}

// safeBatch returns how many items with one target each always fit in a request. A 0.5.x
// host ignores max_item_bytes, so a limit below the default does not make its items smaller.
func safeBatch(l relay.Limits) int64 {
	const overhead = 2 << 10 // an item's JSON without its wire bytes
	return max(1, maxBody/(max(l.MaxItemBytes, 1<<20)/3*4+overhead))
}

// handleUnreadBody returns the error for a signed request whose body failed with cause. After a
// push that was too large, or too slow to finish, it lowers the batch of the host that the
// request names. Anyone can name a host, so that host's own pushes raise the batch again.
func (c *call) handleUnreadBody(from []relay.Candidate, cause error) error {
	if c.r.Method != http.MethodPost || c.path != "/v2/relay/items" || len(from) != 1 {
		return cause
	}
	if cause == errTooLarge {
		c.relay.RecordOversizedPush(from[0])
	} else if cause == errBusy || c.r.ContentLength <= relay.DefaultPageBytes {
		return cause
	}
	if !c.mayBeLegacy() {
		return cause
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.ctx), 10*time.Second) // the client may have given up
	defer cancel()
	if err := c.relay.ShrinkBatch(ctx, from[0], safeBatch(c.relay.Limits())); err != nil {
		return err
	}
	return cause
}

// growBatch raises a lowered batch to as many items of this push's size as fill three quarters
// of a request, but at most fourfold, because the next items may be larger. Receipts say
// nothing about the size of the host's mail.
func (c *call) growBatch(items []wire.PushItem, l relay.Limits) error {
	n := int64(len(items))
	if n < safeBatch(l) || n == l.MaxBatch || items[0].Kind != wire.KindEnvelope || !c.mayBeLegacy() {
		return nil
	}
	return c.relay.GrowBatch(c.ctx, c.caller, n, min(4*n, n*(maxBody/4*3)/int64(len(c.body))))
}
