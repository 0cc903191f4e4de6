package service

import (
	"context"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// CheckHealth runs one check of l's monitor, after any that RunJobs has in progress.
func CheckHealth(ctx context.Context, l *Local) { l.monitor.Check(ctx) }

// ReportHealth passes the outcome of an operation to l's monitor, as a loop of RunJobs does.
func ReportHealth(l *Local, kind *health.Kind, err error) { l.monitor.Report(kind, "", err) }

// SearchHosts returns the keys on all pages of a search that examines few rows for each.
func SearchHosts(t *testing.T, l *Local, f admin.EnrolmentFilter, maxExamined int64) (keys []wire.PublicKey) {
	for _, h := range paged(t, f.Limit, maxExamined, func(p *pager[admin.Enrolment], at cursor) error {
		return l.view(t.Context(), func(snap *snapshot) error { return snap.listEnrolments(p, f, at, listEnrolments) })
	}) {
		keys = append(keys, h.Key)
	}
	return keys
}
