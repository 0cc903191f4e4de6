package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxCandidates is how many IDs the error for an ambiguous prefix lists.
const maxCandidates = 3

// completeID returns the only known ID that starts with prefix, or else prefix itself if that
// is a known ID or starts none. It returns errkind.ErrBadRequest if there are several.
func (l *Local) completeID(ctx context.Context, prefix string) (string, error) {
	upper := strings.ToUpper(prefix)
	matches := func(id string) bool {
		if wire.ValidID(id) {
			return strings.HasPrefix(id, upper)
		}
		return strings.HasPrefix(id, prefix)
	}
	rejections, err := l.o.Relay.RejectedItems(ctx, func(id string) bool { return matches(id) || matches(subjectOf(id)) })
	if err != nil {
		return "", err
	}
	var items []string
	complete := true
	err = l.view(ctx, func(snap *snapshot) (err error) {
		items, complete, err = snap.itemsAbout(slices.Compact([]string{prefix, upper}))
		return err
	})
	if err != nil {
		return "", err
	}
	for _, x := range rejections {
		items = append(items, x.ItemID)
	}
	var ids []string
	for _, id := range items {
		if !matches(id) {
			id = subjectOf(id)
		}
		if matches(id) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	switch ids = slices.Compact(ids); {
	case len(ids) == 0, slices.Contains(ids, prefix):
		return prefix, nil
	case len(ids) == 1 && complete:
		return ids[0], nil
	}
	var examples []string
	for _, id := range ids[:min(len(ids), maxCandidates)] {
		examples = append(examples, fmt.Sprintf("%q", id))
	}
	return "", errkind.Errorf(errkind.ErrBadRequest, "several messages match, so give more of the ID; they include %s", strings.Join(examples, ", "))
}

// itemsAbout returns the IDs of the items that start with one of the prefixes, and of their receipts and
// notices, which may be all that the relay has of a message. complete is false if there are too many items.
func (snap *snapshot) itemsAbout(prefixes []string) (ids []string, complete bool, _ error) {
	complete = true
	for _, prefix := range prefixes {
		copies, errCopies := snap.CopiesWithPrefix(prefix, maxTraced+1)
		receipts, errReceipts := snap.CopiesWithPrefix("receipt:"+prefix, maxTraced)
		notices, errNotices := snap.CopiesWithPrefix("expired:"+prefix, maxTraced)
		if err := cmp.Or(errCopies, errReceipts, errNotices); err != nil {
			return nil, false, err
		}
		complete = complete && len(copies) <= maxTraced
		for _, c := range slices.Concat(copies, receipts, notices) {
			ids = append(ids, c.ItemID)
		}
	}
	return ids, complete, nil
}

// subjectOf returns the ID of the message that a receipt or an expiry notice is about, or "" for any other ID.
func subjectOf(id string) string {
	switch parts := strings.Split(id, ":"); {
	case parts[0] == "receipt" && len(parts) > 3:
		return strings.Join(parts[1:len(parts)-2], ":")
	case parts[0] == "expired" && len(parts) > 2:
		return strings.Join(parts[1:len(parts)-1], ":")
	}
	return ""
}
