package admin

import (
	"context"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/client"
)

// MoveAction announces URL, or withdraws the announcement if Withdraw is set.
type MoveAction struct {
	Action
	URL      string `json:"url,omitempty"`
	Withdraw bool   `json:"withdraw,omitempty"`
	DryRun   bool   `json:"dry_run,omitempty"`
}

// MoveResult is the state after a MoveAction.
type MoveResult struct {
	Move    *relay.Move `json:"move"` // nil if none is announced
	Changed bool        `json:"changed"`
	DryRun  bool        `json:"dry_run,omitempty"`
	Warning string      `json:"warning,omitempty"` // set if the relay could not reach itself at the URL
}

// SetMove implements [API].
func (l *Local) SetMove(ctx context.Context, a MoveAction) (MoveResult, error) {
	if err := a.validate(!a.Withdraw); err != nil {
		return MoveResult{}, err
	}
	url, err := client.ParseURL(a.URL)
	switch {
	case a.Withdraw:
		url = ""
	case err != nil:
		return MoveResult{}, fmt.Errorf("%w: %w", ErrBadRequest, err)
	case len(url) > 500:
		return MoveResult{}, fmt.Errorf("%w: the URL is longer than 500 bytes", ErrBadRequest)
	case strings.HasPrefix(l.o.PublicURL, "https:") && !strings.HasPrefix(url, "https:"):
		return MoveResult{}, fmt.Errorf("%w: hosts never move from HTTPS to HTTP: announce an https:// URL", ErrRefused)
	case l.o.Hosted && url != l.o.PublicURL:
		return MoveResult{}, fmt.Errorf("%w: account tokens are valid only at the public URL: add the new URL at the issuer and set MBX_RELAY_PUBLIC_URL to it first", ErrRefused)
	}
	r := MoveResult{DryRun: a.DryRun, Warning: l.checkNewURL(ctx, url)}
	r.Move, r.Changed, err = l.o.Relay.SetMove(ctx, url, a.toRelayAction(a.DryRun))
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
