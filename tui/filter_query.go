package tui

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// filterQuery is a parsed filter of the items and quarantine screens.
type filterQuery struct {
	text           string
	kind, from, to string
	before         time.Time
	terms          []string // each must match an ID, name or other text of a row
}

// filterByTerms filters f by the terms of q.
func filterByTerms[T any](f fetchFunc[T], q filterQuery, texts func(T) []string) fetchFunc[T] {
	for _, term := range q.terms {
		f = filterByText(f, term, texts)
	}
	return f
}

// filterChoices lists the values of the filters that accept a fixed set.
var filterChoices = map[string][]string{
	"kind":  {store.KindEnvelope, store.KindReceipt, store.KindExpired},
	"state": {kindAlert, kindEvent, admin.QuarantineHeld, admin.QuarantineRefused},
}

// parseFilterQuery parses a filter. Each word is NAME:VALUE for one of names, a bare kind,
// or a search term. An unknown NAME makes the word a search term, because IDs can contain
// colons.
func parseFilterQuery(text string, now time.Time, names ...string) (q filterQuery, err error) {
	q.text = text
	accepts := func(name string) bool { return slices.Contains(names, name) }
	for _, f := range strings.Fields(text) {
		f = input.Trim(f)
		name, value, named := strings.Cut(f, ":")
		name, value = strings.ToLower(name), input.Trim(value)
		switch {
		case !named && accepts("kind") && slices.Contains(filterChoices["kind"], name),
			!named && accepts("state") && slices.Contains(filterChoices["state"], name):
			q.kind = name
		case named && value != "" && accepts(name):
			if err := q.setField(name, value, now); err != nil {
				return filterQuery{}, err
			}
		default:
			q.terms = append(q.terms, f)
		}
	}
	return q, nil
}

func (q *filterQuery) setField(name, value string, now time.Time) error {
	switch name {
	case "from":
		q.from = value
	case "to":
		q.to = value
	case "id":
		q.terms = append(q.terms, value)
	case "kind", "state":
		kind, err := input.Choice(value, filterChoices[name]...)
		if err != nil {
			return fmt.Errorf("%w: %s: %w", admin.ErrBadRequest, name, err)
		}
		q.kind = kind
	case "older":
		at, err := input.Past(value, now)
		if err != nil || !at.Before(now) {
			return fmt.Errorf("invalid duration %.20q: use 90m, 24h, 7d or a past date", value)
		}
		q.before = at
	}
	return nil
}

// resolveOneHost returns the key of the one host that text matches, or the zero key if text is empty.
func resolveOneHost(ctx context.Context, svc admin.API, text string) (wire.PublicKey, error) {
	if text == "" {
		return wire.PublicKey{}, nil
	}
	list, err := findHosts(ctx, svc, text)
	switch {
	case err != nil:
		return wire.PublicKey{}, err
	case len(list) == 0:
		return wire.PublicKey{}, fmt.Errorf("%w: no host matches %s", admin.ErrNotFound, text)
	case len(list) > 1:
		return wire.PublicKey{}, fmt.Errorf("%w: more than one host matches %s; use the fingerprint", admin.ErrBadRequest, text)
	}
	return list[0].Key, nil
}
