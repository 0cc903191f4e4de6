package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
)

// The routes that concern alert deliveries.
var (
	deliveries      = readRoute("Deliveries", "/v1/deliveries", admin.APIReader.Deliveries)
	resolveDelivery = writeRoute("ResolveDelivery", "/v1/deliveries/resolve", admin.APIWriter.ResolveDelivery)
	testChannel     = writeRoute("TestChannel", "/v1/deliveries/test", admin.APIWriter.TestChannel)

	deliveryByID = readRoute("Delivery", "/v1/delivery", func(s admin.APIReader, ctx context.Context, q deliveryQuery) (admin.Delivery, error) {
		return s.Delivery(ctx, q.ID)
	})
)

func (c *Client) Deliveries(ctx context.Context, f admin.DeliveryFilter) (admin.Page[admin.Delivery], error) {
	return c.invoke(ctx, deliveries, f)
}

func (c *Client) Delivery(ctx context.Context, id string) (admin.Delivery, error) {
	return c.invoke(ctx, deliveryByID, deliveryQuery{id})
}

func (c *Client) ResolveDelivery(ctx context.Context, a admin.DeliveryAction) (admin.DeliveryResult, error) {
	return c.invoke(ctx, resolveDelivery, a)
}

func (c *Client) TestChannel(ctx context.Context, a admin.ChannelAction) (admin.DeliveryResult, error) {
	return c.invoke(ctx, testChannel, a)
}
