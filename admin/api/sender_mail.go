package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

var changeMailBatch = newRoute("ChangeMailBatch", "/v1/sender-mail", admin.SenderMailWriter.ChangeMailBatch)

// ChangeMailBatch implements admin.SenderMailWriter.
func (c *Client) ChangeMailBatch(ctx context.Context, a admin.MailBatchAction) (relay.MailBatch, error) {
	return invoke(ctx, c, changeMailBatch, a)
}
