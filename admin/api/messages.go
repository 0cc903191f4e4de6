package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
)

var messages = newRoute("Messages", "/v1/messages", admin.MessageLister.Messages)

// Messages implements [admin.MessageLister].
func (c *Client) Messages(ctx context.Context, f admin.MessageFilter) (admin.Page[admin.TracedItem], error) {
	return invoke(ctx, c, messages, f)
}
