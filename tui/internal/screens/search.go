package screens

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// Search returns what the command line opens for a text that names no screen: a message's trace,
// a host, or a list of hosts. It returns the zero effect if nothing matches. exact reports
// whether text is a message's ID or a host's name, which a screen's abbreviation must not hide.
func Search(ctx context.Context, svc admin.API, text string) (found kit.Effect, exact bool, err error) {
	if isMessageID(text) { // checked first, because a host could name itself after a message ID
		if upper := strings.ToUpper(text); wire.ValidID(upper) {
			text = upper
		}
		return kit.Effect{Jump: "trace " + text}, true, nil
	}
	if len(text) > kit.MaxFilterBytes {
		return found, false, nil
	}
	hosts, err := searchHosts(ctx, svc, text)
	if err != nil {
		return found, false, err
	}
	exact = slices.ContainsFunc(hosts, func(e admin.Enrolment) bool { return strings.EqualFold(e.Name, text) })
	if !exact {
		if filter := findPending(ctx, svc, text, len(hosts) == 0); filter != "" {
			return kit.Effect{Jump: "pending " + filter}, false, nil
		}
	}
	switch {
	case len(hosts) == 1:
		found = kit.Effect{Open: newHost(hosts[0], text), Named: true}
	case len(hosts) > 1:
		found = kit.Effect{Jump: "hosts " + text}
	}
	return found, exact, nil
}

// isMessageID reports whether text has the form of an envelope's, receipt's or expiry
// notice's ID. ":trace ID" accepts any other form.
func isMessageID(text string) bool {
	return wire.ValidID(strings.ToUpper(text)) || strings.HasPrefix(text, "receipt:") || strings.HasPrefix(text, "expired:")
}

// searchCalls limits the requests of one search for part of a host's name.
const searchCalls = 20

// searchHosts returns the hosts that text names exactly or, failing that, up to two that it
// matches in part.
func searchHosts(ctx context.Context, svc admin.API, text string) ([]admin.Enrolment, error) {
	hosts, err := svc.Resolve(ctx, text)
	if err != nil || len(hosts) > 0 {
		return hosts, err
	}
	page, err := kit.FetchRows(ctx, hostFetcher{svc: svc, filter: hostStates[admin.StateAll], anyOrder: true}.fetch(kit.Query{Terms: []string{text}}), "", 2, searchCalls)
	return page.Items, err
}

// findPending returns a filter for the pending hosts that match text. With inPart, part of
// a name or fingerprint is enough. It returns "" if none match or the request fails.
func findPending(ctx context.Context, svc admin.API, text string, inPart bool) string {
	if key, err := wire.ParsePublicKey(text); err == nil {
		text = key.Fingerprint()
	} else if fp, err := wire.ParseFingerprint(text); err == nil {
		text = fp
	}
	page, err := svc.JoinRequests(ctx, admin.JoinFilter{Paging: admin.Paging{Limit: admin.MaxPage}, Text: text})
	if err != nil || !slices.ContainsFunc(page.Items, func(j relay.JoinRequest) bool { return inPart || strings.EqualFold(j.Name, text) }) {
		return ""
	}
	return text
}

// filterKey returns the key of the host in a filter's from: or to:, or the zero key for "". Unlike
// in a change, part of a name is enough.
func filterKey(ctx context.Context, svc admin.API, text string) (wire.PublicKey, error) {
	if text == "" {
		return wire.PublicKey{}, nil
	}
	h, err := workflow.Finder{Service: svc, AnyKey: true}.Find(ctx, text)
	if errors.Is(err, errkind.ErrNotFound) {
		if similar, failed := searchHosts(ctx, svc, text); failed == nil && len(similar) == 1 {
			return similar[0].Key, nil
		}
	}
	return h.Key, err
}

// routeKeys returns the keys of the hosts in a filter's from: and to:.
func routeKeys(ctx context.Context, svc admin.API, q kit.Query) (from, to wire.PublicKey, err error) {
	if from, err = filterKey(ctx, svc, q.From); err == nil {
		to, err = filterKey(ctx, svc, q.To)
	}
	return from, to, err
}

// refine applies the rest of a query to the rows that the admin API found for its Search.
func refine[T any](f kit.Fetch[T], q kit.Query, texts func(T) []string) kit.Fetch[T] {
	if len(q.Terms) == 1 && strings.EqualFold(q.Terms[0], q.Search()) {
		return f // the relay also matches former names
	}
	return kit.Matching(f, q, texts)
}
