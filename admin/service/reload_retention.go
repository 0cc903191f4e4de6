package service

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

const (
	maxCountedItems = 100_000
	countTimeout    = 3 * time.Second
)

// countEarlierExpiry completes the result of a reload that changes the retention from before to
// after, in days. It returns the warning that it has added, if any. A failure is only a warning.
func (l *Local) countEarlierExpiry(ctx context.Context, res *admin.ReloadResult, before, after int64) (warning string) {
	if after <= before {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	kept, err := store.View(ctx, l.o.Store, func(r store.Reader) (kept admin.EarlierExpiry, err error) {
		in, err := r.Info()
		if err == nil {
			kept.Items, kept.AtLeast, err = r.CountShortLived(in.ExpiryFrom, time.Duration(after)*day, maxCountedItems)
		}
		return kept, err
	})
	const rule = "the longer retention applies only to new mail: "
	count := display.PluralOf(kept.Items, "queued item keeps its", "queued items keep their") + " earlier expiry time"
	switch {
	case err != nil:
		warning = fmt.Sprintf("%squeued items keep their earlier expiry time, and could not be counted: %v", rule, err)
	case kept.AtLeast:
		res.EarlierExpiry, warning = &kept, rule+"at least "+count
	case kept.Items > 0:
		res.EarlierExpiry, warning = &kept, rule+count
	default:
		res.EarlierExpiry = &kept
	}
	addReloadWarning(res, warning)
	return warning
}
