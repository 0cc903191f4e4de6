package service

import (
	"context"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// SetMove implements [admin.API].
func (l *Local) SetMove(ctx context.Context, a admin.MoveAction) (admin.MoveResult, error) {
	if err := a.Validate(!a.Withdraw); err != nil {
		return admin.MoveResult{}, err
	}
	url, err := client.ParseURL(a.URL)
	switch {
	case a.Withdraw:
		url = ""
	case err != nil:
		return admin.MoveResult{}, fmt.Errorf("%w: %w", errkind.ErrBadRequest, err)
	case len(url) > 500:
		return admin.MoveResult{}, fmt.Errorf("%w: the URL is longer than 500 bytes", errkind.ErrBadRequest)
	case strings.HasPrefix(l.o.PublicURL, "https:") && !strings.HasPrefix(url, "https:"):
		return admin.MoveResult{}, fmt.Errorf("%w: hosts never move from HTTPS to HTTP: announce an https:// URL", errkind.ErrRefused)
	case l.o.Hosted && url != l.o.PublicURL:
		return admin.MoveResult{}, fmt.Errorf("%w: account tokens are valid only at the public URL: add the new URL at the issuer and set MBX_RELAY_PUBLIC_URL to it first", errkind.ErrRefused)
	}
	r := admin.MoveResult{DryRun: a.DryRun, Warning: l.checkNewURL(ctx, url)}
	r.Move, r.Changed, err = l.o.Relay.SetMove(ctx, url, a.ForRelay(a.DryRun))
	return r, translateError(err)
}

// checkNewURL returns a warning unless url reaches this relay. That is no reason to refuse it:
// its DNS record may not be ready, and some networks cannot reach their own public address.
func (l *Local) checkNewURL(ctx context.Context, url string) string {
	if url == "" || !l.o.CheckPublicURL {
		return ""
	}
	if err := l.targetAt(url).Probe(ctx); err != nil {
		return fmt.Sprintf("the relay could not reach itself at %s: %v; new invite links use an announced URL at once, so check that hosts can reach it", url, err)
	}
	return ""
}
