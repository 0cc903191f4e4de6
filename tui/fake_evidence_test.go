package tui

import (
	"context"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func (f *fakeService) Evidence(_ context.Context, q admin.Paging) (p admin.Page[evidence.Row], err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return p, err
	}
	return pageOf(f.poison, q)
}

func (f *fakeService) ResolveEvidence(_ context.Context, a admin.EvidenceAction) (r admin.EvidenceResult, err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return r, err
	}
	i := slices.IndexFunc(f.poison, func(e evidence.Row) bool { return e.ID == a.ID })
	if i < 0 {
		return r, fmt.Errorf("%w: event %d", errkind.ErrNotFound, a.ID)
	}
	r = admin.EvidenceResult{Event: f.poison[i], DryRun: a.DryRun}
	if !a.DryRun {
		f.poison = slices.Delete(slices.Clone(f.poison), i, i+1)
		f.recordCall(fmt.Sprint(a.As, " event ", a.ID), 1, a.Action)
	}
	return r, nil
}
