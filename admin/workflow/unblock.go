package workflow

import (
	"context"
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// DenialsOf returns the active denials that unblocking a host removes: all that name its
// fingerprint. If there are none, it returns errkind.ErrNotFound with what else keeps the host out.
func DenialsOf(ctx context.Context, svc admin.API, h admin.Host) ([]admin.Denial, error) {
	list, err := listAll(func(p admin.Paging) (admin.Page[admin.Denial], error) {
		return svc.Denials(ctx, admin.DenialFilter{Paging: p, HostFP: h.Fingerprint})
	})
	if err != nil || len(list) > 0 {
		return list, err
	}
	other, err := OtherBlock(ctx, svc, h)
	switch {
	case err != nil:
		return nil, err
	case other == "":
		other = "not blocked"
	}
	return nil, errkind.Errorf(errkind.ErrNotFound, "%s is %s", describe.HostLabel(h), other)
}

// RemoveDenials removes denials until the first error, and returns those that it removed.
func RemoveDenials(ctx context.Context, svc admin.API, a admin.Action, denials []admin.Denial, dryRun bool) ([]admin.Denial, error) {
	removed := []admin.Denial{}
	for _, d := range denials {
		d, err := svc.Unblock(ctx, admin.UnblockAction{Action: a, ID: d.ID, HostFP: d.HostFP, AddedAt: d.AddedAt, DryRun: dryRun})
		if err != nil {
			return removed, err
		}
		removed = append(removed, d)
	}
	return removed, nil
}

// OtherBlock describes a block that applies to other hosts too, so that unblocking h leaves it
// in place. The text follows "HOST is", and is "" if there is none.
func OtherBlock(ctx context.Context, svc admin.API, h admin.Host) (string, error) {
	if h.Key.IsZero() {
		return "", nil // the host has not enrolled
	}
	switch e, err := svc.Enrolment(ctx, h.Key); {
	case errors.Is(err, errkind.ErrNotFound):
		return "", nil
	case err != nil:
		return "", err
	case e.Denial != nil && e.Denial.HostFP == "":
		return fmt.Sprintf("denied as client %s: to allow every host with that client ID, run agentmbx relay admin deny remove %d", describe.Input(e.Denial.ClientID), e.Denial.ID), nil
	case e.AccountBlocked:
		return fmt.Sprintf("blocked with its account %s: see agentmbx relay admin accounts unblock -h", describe.Input(e.Account)), nil
	}
	return "", nil
}
