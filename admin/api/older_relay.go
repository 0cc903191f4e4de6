package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
)

var errUnknownRoute = errors.New("this relay's version does not support this feature: upgrade it, and restart it")

// A relay refuses a field that it does not know with the status and code of any bad request, and
// in the words of its decoder. The client therefore recognises that case by the relay's version.

// An addedField is a query parameter or a JSON member that is newer than its route.
type addedField struct {
	path, name string
	since      string // the first release that accepts it
	feature    string // completes "does not support"
}

// descendantsEndSince is the first release whose plain revocation of a token also ends its descendants.
const descendantsEndSince = "0.13.0"

// addedFields lists the newest first, so that an error names a version that accepts the whole
// request. The tests in .ci/compat find a missing entry.
var addedFields = []addedField{
	{"/v1/tokens/revoke", "keep_descendants", descendantsEndSince, "choosing whether a token's descendants stay"},
	{"/v1/tokens/revoke", "stolen", "0.12.0", "revoking a token as stolen"},
	{"/v1/restore/dry-run", "upload", "0.12.0", "restoring an uploaded file"},
	{"/v1/tokens/create", "backups", "0.11.0", "tokens for backups"},
	{downloadPath, "offset", "0.11.0", "resuming a download"},
	{downloadPath, "refuse_plain", "0.11.0", "refusing an unencrypted download"},
	{"/v1/quotas/set", "hosts", "0.10.0", "a limit on an account's hosts"},
	{"/v1/quarantine", "by_sender", "0.9.0", "grouping the quarantine by sender"},
	{"/v1/deliveries", "since", "0.8.0", "filtering alert deliveries by time"},
	{"/v1/enrolments", "not_moved", "0.8.0", "listing the hosts that have not moved"},
	{"/v1/log", "actor", "0.8.0", "filtering the log by actor"},
	{"/v1/log", "host", "0.8.0", "filtering the log by host"},
	{"/v1/rejections", "since", "0.8.0", "filtering rejections by time"},
	{"/v1/runs", "since", "0.8.0", "filtering job runs by time"},
	{"/v1/runs", "secret", "0.8.0", "an age identity that is sent with a request"},
	{"/v1/enrolments", "not_seen_since", "0.7.0", "filtering hosts by their last contact"},
	{"/v1/log", "after", "0.7.0", "following the log"},
	{"/v1/log", "since", "0.7.0", "filtering the log by time"},
	{"/v1/log", "until", "0.7.0", "filtering the log by time"},
}

// addedJobArguments is like addedFields, for the arguments of a job. A relay decodes those only
// when the job runs.
var addedJobArguments = []addedField{
	{"/v1/runs", "upload", "0.12.0", "drilling an uploaded file"},
	{"/v1/runs", "take_over", "0.8.0", "taking over a bucket"},
}

// explainBadRequest returns err, unless it is the refusal of a field that the relay is too old for.
func (c *Client) explainBadRequest(ctx context.Context, target string, body []byte, err error) error {
	if !errors.Is(err, admin.ErrBadRequest) {
		return err
	}
	if unsupported := c.checkFields(ctx, addedFields, target, body); unsupported != nil {
		return unsupported
	}
	return err
}

// checkFields returns an admin.ErrBadRequest if the query in target, or the object in body, has
// one of the fields and the relay is too old for it. Otherwise it returns nil.
func (c *Client) checkFields(ctx context.Context, fields []addedField, target string, body []byte) error {
	path, rawQuery, _ := strings.Cut(target, "?")
	query, _ := url.ParseQuery(rawQuery) // the client has encoded it
	var members map[string]json.RawMessage
	_ = json.Unmarshal(body, &members) // a read has no body
	for _, f := range fields {
		isSent := f.path == path && (query.Has(f.name) || members[f.name] != nil)
		if isSent && c.isOlderThan(ctx, f.since) {
			text := fmt.Sprintf("this relay's version does not support %s: upgrade it to %s or later, and restart it", f.feature, f.since)
			return admin.ErrorOfKind(admin.Kind(admin.ErrBadRequest), text)
		}
	}
	return nil
}

// isOlderThan reports whether the relay, or any of its live replicas, is known to be older than a release.
func (c *Client) isOlderThan(ctx context.Context, release string) bool {
	list, err := c.Replicas(ctx)
	if err != nil {
		return errors.Is(err, errUnknownRoute) // only the first release lacks this call
	}
	return slices.ContainsFunc(list, func(r admin.Replica) bool { return r.Live && isBefore(r.Version, release) })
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
