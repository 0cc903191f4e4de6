package api

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
)

var reload = write("Reload", "/v1/config/reload", func(a *admin.Action) *string { return &a.Actor },
	func(s admin.Service, ctx context.Context, a admin.Action) (admin.ReloadResult, error) {
		r, ok := s.(admin.Reloader)
		if !ok {
			return admin.ReloadResult{}, fmt.Errorf("%w: this relay cannot reload its configuration", admin.ErrRefused)
		}
		return r.Reload(ctx, a)
	})

// Reload implements admin.Reloader.
func (c *Client) Reload(ctx context.Context, a admin.Action) (admin.ReloadResult, error) {
	return ask(ctx, c, reload, a)
}
