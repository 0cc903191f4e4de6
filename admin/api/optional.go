package api

import (
	"context"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
)

// optionalRoutes serve the interfaces that a Service may implement.
var optionalRoutes = slices.Concat([]endpoint{setMaintenance, rebuildEvidence, replicas}, traceRoutes, approvalRoutes, quotasRoutes, accountsRoutes)

// optionalRead is read for a method of the optional interface S.
func optionalRead[S, Q, A any](call, path string, method func(S, context.Context, Q) (A, error)) route[Q, A] {
	return read(call, path, through(admin.Reading[S], method))
}

// optionalWrite is write for a method of the optional interface S.
func optionalWrite[S, Q, A any](call, path string, actor func(*Q) *string, method func(S, context.Context, Q) (A, error)) route[Q, A] {
	return write(call, path, actor, through(admin.Writing[S], method))
}

func through[S, Q, A any](as func(admin.Service) (S, error), method func(S, context.Context, Q) (A, error)) func(admin.Service, context.Context, Q) (A, error) {
	return func(svc admin.Service, ctx context.Context, q Q) (a A, err error) {
		s, err := as(svc)
		if err != nil {
			return a, err
		}
		return method(s, ctx, q)
	}
}
