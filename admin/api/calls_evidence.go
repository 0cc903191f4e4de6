package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/evidence"
)

// The routes that concern evidence.
var (
	poisonEvidence  = readRoute("Evidence", "/v1/evidence", admin.APIReader.Evidence)
	resolveEvidence = writeRoute("ResolveEvidence", "/v1/evidence/resolve", admin.APIWriter.ResolveEvidence)
	rebuildEvidence = writeRoute("RebuildEvidence", "/v1/evidence/rebuild", admin.APIWriter.RebuildEvidence)
)

func (c *Client) Evidence(ctx context.Context, p admin.Paging) (admin.Page[evidence.Row], error) {
	return c.invoke(ctx, poisonEvidence, p)
}

func (c *Client) ResolveEvidence(ctx context.Context, a admin.EvidenceAction) (admin.EvidenceResult, error) {
	return c.invoke(ctx, resolveEvidence, a)
}

func (c *Client) RebuildEvidence(ctx context.Context, a admin.RebuildAction) (admin.RebuildResult, error) {
	return c.invoke(ctx, rebuildEvidence, a)
}
