package screens

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// hostFetcher pages through the hosts that match a filter.
type hostFetcher struct {
	svc           admin.API
	filter        admin.EnrolmentFilter
	findsVersions bool // the relay accepts a filter's Version
	anyOrder      bool // revoked hosts need not come last
}

// versionTerm matches a search term that may be a version, or its first parts.
var versionTerm = regexp.MustCompile(`^(<=)?v?\d+\.|^` + relay.VersionUnknown + `$`)

// fetch lists the hosts that match the terms of q. A term such as 0.13 may be a version or part of
// a name. The relay searches for those separately, so the hosts with that version come first.
func (h hostFetcher) fetch(q kit.Query) kit.Fetch[admin.Enrolment] {
	byText := h.search(q)
	terms := strings.Fields(shortVersion(strings.Join(q.Terms, " ")))
	at := slices.IndexFunc(terms, versionTerm.MatchString)
	if at < 0 || !h.findsVersions {
		return byText
	}
	h.filter.Version = strings.Trim(terms[at], "<=.")
	byVersion := h.search(kit.Query{Terms: slices.Delete(terms, at, at+1)})
	return kit.Concat(func(ctx context.Context, p admin.Paging) (admin.Page[admin.Enrolment], error) {
		page, err := byVersion(ctx, p)
		page.Items = slices.DeleteFunc(page.Items, func(e admin.Enrolment) bool { return q.Matches(hostTexts(e)...) }) // byText has them
		return page, err
	}, byText)
}

func hostTexts(h admin.Enrolment) []string {
	return []string{h.Name, h.Fingerprint, h.Key.String(), h.Account, h.Org, h.ClientID}
}

func (h hostFetcher) search(q kit.Query) kit.Fetch[admin.Enrolment] {
	includesRevoked := h.filter == hostStates[admin.StateAll] // every further field selects only live hosts
	h.filter.Text = q.Search()
	if h.anyOrder || !includesRevoked {
		return refine(h.inState(h.filter.State), q, hostTexts)
	}
	return refine(h.fetchRevokedLast, q, hostTexts)
}

func (h hostFetcher) inState(state string) kit.Fetch[admin.Enrolment] {
	return func(ctx context.Context, p admin.Paging) (admin.Page[admin.Enrolment], error) {
		f := h.filter
		f.Paging, f.State = p, state
		return workflow.ListHosts(ctx, h.svc, f)
	}
}

// fetchRevokedLast pages through the live hosts, and then the revoked ones. A search begins among
// all hosts, because most end on their first page, and only such a search finds a former name.
func (h hostFetcher) fetchRevokedLast(ctx context.Context, p admin.Paging) (admin.Page[admin.Enrolment], error) {
	if p.After != "" || h.filter.Text == "" {
		return kit.Concat(h.inState(admin.StateLive), h.inState(admin.StateRevoked))(ctx, p)
	}
	page, err := h.inState(admin.StateAll)(ctx, p)
	if page.Next == "" {
		slices.SortStableFunc(page.Items, byRevocation)
		return page, err
	}
	page.Items = slices.DeleteFunc(page.Items, admin.Enrolment.IsRevoked)
	page.Next = kit.ConcatCursor(0, page.Next) // a position among the names, whatever the state
	return page, err
}

// byRevocation puts revoked hosts last.
func byRevocation(a, b admin.Enrolment) int {
	switch {
	case a.IsRevoked() == b.IsRevoked():
		return 0
	case a.IsRevoked():
		return 1
	}
	return -1
}
