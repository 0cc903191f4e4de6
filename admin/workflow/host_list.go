package workflow

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// maxHostPages limits the requests for one page of [ListHosts].
const maxHostPages = 12

// ListHosts is [admin.API.Enrolments] without former keys, so that each host has one row. A
// relay of 0.12.0 cannot omit them, so then it filters on the client. A page is short only at the
// end of the list, or after thousands of rows that were left out.
//
// A search that finds nothing else finds a host by a whole former name or fingerprint.
func ListHosts(ctx context.Context, svc admin.API, f admin.EnrolmentFilter) (admin.Page[admin.Enrolment], error) {
	current := f
	current.CurrentKeys = true
	page, err := listCurrentKeys(ctx, svc, current)
	if errors.Is(err, errkind.ErrBadRequest) {
		page, err = listCurrentKeys(ctx, svc, f)
	}
	if err != nil || len(page.Items) > 0 || page.Next != "" || !isPlainSearch(f) {
		return page, err
	}
	found, err := svc.Resolve(ctx, f.Text)
	found = slices.DeleteFunc(slices.Clone(found), isFormerKey)
	page.Items = found[:min(len(found), f.Limit)]
	return page, err
}

func isFormerKey(e admin.Enrolment) bool { return !e.RotatedTo.Key.IsZero() }

// isPlainSearch reports whether f asks for the first page, and filters only by text.
func isPlainSearch(f admin.EnrolmentFilter) bool {
	plain := admin.EnrolmentFilter{Paging: admin.Paging{Limit: f.Limit}, Text: f.Text, State: admin.StateAll}
	return f == plain && strings.TrimSpace(f.Text) != ""
}

func listCurrentKeys(ctx context.Context, svc admin.API, f admin.EnrolmentFilter) (hosts admin.Page[admin.Enrolment], err error) {
	limit := f.Limit
	for range maxHostPages {
		page, err := svc.Enrolments(ctx, f)
		if err != nil {
			return hosts, err
		}
		fitting := rowsThatFit(page.Items, limit-len(hosts.Items))
		overflows := fitting < len(page.Items)
		if overflows && fitting == 0 {
			break
		}
		if overflows { // only the relay can make the cursor of a row
			f.Limit = fitting
			if page, err = svc.Enrolments(ctx, f); err != nil {
				return hosts, err
			}
		}
		hosts.Items = append(hosts.Items, slices.DeleteFunc(slices.Clone(page.Items), isFormerKey)...)
		hosts.Next = page.Next
		hosts.Looked += page.Looked
		if overflows || page.Next == "" || len(page.Items) < f.Limit || hosts.Looked >= admin.MaxExamined {
			break
		}
		// Among former keys, a full page reads on to the next host, since there may be none.
		if len(hosts.Items) >= limit && !slices.ContainsFunc(page.Items, isFormerKey) {
			break
		}
		f.After, f.Limit = page.Next, min(4*f.Limit, admin.MaxPage)
	}
	return hosts, nil
}

// rowsThatFit returns the length of the longest prefix of rows that has at most n hosts.
func rowsThatFit(rows []admin.Enrolment, n int) int {
	for i, e := range rows {
		if !isFormerKey(e) {
			n--
		}
		if n < 0 {
			return i
		}
	}
	return len(rows)
}
