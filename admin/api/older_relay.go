package api

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

var errUnknownRoute = admin.ErrUnknownRoute

const (
	// descendantsEndSince is the first release whose plain revocation of a token also ends its descendants.
	descendantsEndSince = "0.13.0"
	// lastAddedField is the latest release that has added a field to a request. The tests in .ci/compat
	// show when to raise it.
	lastAddedField = descendantsEndSince
)

// explainBadRequest adds a hint to a bad request if the relay, or any of its live replicas, is older
// than lastAddedField. A relay refuses a field that it does not know like any other bad request.
func (c *Client) explainBadRequest(ctx context.Context, err error) error {
	if !errors.Is(err, errkind.ErrBadRequest) {
		return err
	}
	list, listErr := c.Replicas(ctx)
	i := slices.IndexFunc(list, func(r admin.Replica) bool { return r.Live && isBefore(r.Version, lastAddedField) })
	if listErr != nil || i < 0 {
		return err
	}
	return fmt.Errorf("%w; if the request is right, upgrade the relay from %s to %s", err, list[i].Version, lastAddedField)
}

// alwaysKeepsDescendants reports whether every live replica is known to revoke only the named token.
func (c *Client) alwaysKeepsDescendants(ctx context.Context) bool {
	list, err := c.Replicas(ctx)
	live := slices.DeleteFunc(list, func(r admin.Replica) bool { return !r.Live })
	mayEndThem := func(r admin.Replica) bool { return !isBefore(r.Version, descendantsEndSince) }
	return err == nil && len(live) > 0 && !slices.ContainsFunc(live, mayEndThem)
}

// isBefore reports whether a version is known to be older than a release.
func isBefore(version, release string) bool {
	numbers := parseVersion(version)
	return numbers != nil && slices.Compare(numbers, parseVersion(release)) < 0
}

// parseVersion returns the three numbers at the start of a version, or nil.
func parseVersion(text string) []int {
	var major, minor, patch int
	if _, err := fmt.Sscanf(text, "%d.%d.%d", &major, &minor, &patch); err != nil {
		return nil
	}
	return []int{major, minor, patch}
}
