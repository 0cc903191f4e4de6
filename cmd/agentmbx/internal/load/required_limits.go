package load

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// requiredLimit is the value that a load needs for one of the relay's limits.
type requiredLimit struct {
	limit string // its name in docs/reference/protocol.md
	want  int64
	flag  string // the flag that causes the requirement
	field relay.LimitField
}

// limitVariable returns the environment variable that sets a relay's limit.
func limitVariable(limit string) string { return "MBX_RELAY_LIMIT_" + strings.ToUpper(limit) }

func limitSetting(limit string, value int64) string {
	return fmt.Sprintf("%s=%d", limitVariable(limit), value)
}

// limitSettings returns the settings that meet the requirements, as VARIABLE=VALUE.
func limitSettings(needs []requiredLimit) []string {
	var list []string
	for _, n := range needs {
		list = append(list, limitSetting(n.limit, n.want))
	}
	return list
}

// enrolPerMinute is an enrolment rate that allows several runs in a row.
const enrolPerMinute = 10_000

// defaultBodyBytes is the body_bytes_in_flight that a relay derives from the default memory
// size; see docs/reference/memory.md.
const defaultBodyBytes = 42 << 20

// requiredLimits returns the value that the load needs for each relevant limit, capped at
// that limit's maximum.
func (r *loadRun) requiredLimits() []requiredLimit {
	size, waiting, flagName := int64(r.mail.Size()), int64(max(r.Backlog, r.Batch)), "--backlog"
	if r.Backlog < r.Batch {
		flagName = "--batch"
	}
	list := []requiredLimit{
		{limit: "max_item_bytes", want: size, flag: "--size"},
		{limit: "max_batch", want: int64(r.Batch), flag: "--batch"},
		// A single sender may account for a target's whole backlog.
		{limit: "max_queue_items", want: waiting, flag: flagName},
		{limit: "max_queue_bytes", want: waiting * size, flag: flagName},
		{limit: "max_sender_items", want: waiting, flag: flagName},
		{limit: "max_sender_bytes", want: waiting * size, flag: flagName},
		{limit: "pushes_per_minute", want: r.pushesPerMinute()},
		{limit: "enrol_per_minute", want: enrolPerMinute},
		{limit: "body_bytes_in_flight", want: int64(r.Senders) * r.bodySize()},
	}
	var l relay.Limits
	for _, f := range relay.LimitFields(&l) {
		if f.Value == &l.BodyBytesInFlight {
			f.Default = defaultBodyBytes
		}
		for i := range list {
			if n := &list[i]; n.limit == f.Name {
				n.field, n.want = f, min(n.want, f.Max)
			}
		}
	}
	return list
}

// exceededLimits returns the requirements that exceed the relay's published limits, or the
// defaults of unpublished ones.
func (r *loadRun) exceededLimits(served map[string]int64) []requiredLimit {
	var list []requiredLimit
	for _, n := range r.requiredLimits() {
		have, ok := served[n.limit]
		if !ok {
			have = n.field.Default
		}
		if n.want > have {
			list = append(list, n)
		}
	}
	return list
}

// fitToLimits returns a *ConfigError if the load exceeds the relay's published limits, and
// otherwise sets the default backlog. It also returns the settings that the load needs for
// unpublished limits, which it cannot check.
func (r *loadRun) fitToLimits(served map[string]int64) (unpublished []string, err error) {
	const maxBody = 8 << 20 // for any request; not configurable
	if r.bodySize() > maxBody {
		return nil, configErrorf("a push of %s of %d bytes exceeds the request limit of 8 MiB: use --batch %d at most", display.Plural(r.Batch, "item"), r.mail.Size(), maxBody/r.itemSize())
	}
	var short, published []string
	for _, n := range r.exceededLimits(served) {
		if have, ok := served[n.limit]; ok {
			short = append(short, fmt.Sprintf("%s needs %s %d, but the relay allows %d", n.flag, n.limit, n.want, have))
			published = append(published, limitSetting(n.limit, n.want))
			continue
		}
		unpublished = append(unpublished, limitSetting(n.limit, n.want))
	}
	if short != nil {
		return nil, configErrorf("%s: reduce the load, or start the relay with %s", strings.Join(short, "; "), strings.Join(published, " "))
	}
	if r.Backlog == 0 {
		r.Backlog = r.defaultBacklog(served)
	}
	return unpublished, nil
}

// defaultBacklog returns 1000, or the batch size if that is larger, reduced to fit the
// relay's queue quotas.
func (r *loadRun) defaultBacklog(served map[string]int64) int {
	most := int64(max(1000, r.Batch))
	for limit, each := range map[string]int64{
		"max_queue_items": 1, "max_sender_items": 1, "max_queue_bytes": int64(r.mail.Size()), "max_sender_bytes": int64(r.mail.Size()),
	} {
		if n, ok := served[limit]; ok {
			most = min(most, n/each)
		}
	}
	return int(most)
}

// pushesPerMinute returns an upper bound on one sender's pushes per minute. It is
// math.MaxInt64 if neither --rate nor --items is set.
func (r *loadRun) pushesPerMinute() int64 {
	limit := int64(math.MaxInt64)
	if r.Items > 0 { // senders share the items, so one may push nearly all of them
		limit = int64(math.Ceil(float64(r.Items) / float64(r.Batch)))
	}
	if r.Rate > 0 {
		minute := time.Minute
		if r.Duration > 0 {
			minute = min(minute, r.Warmup+r.Duration)
		}
		const retries = 10
		limit = min(limit, int64(math.Ceil(r.Rate*minute.Seconds()/float64(r.Senders*r.Batch)))+retries)
	}
	return limit
}

// bodySize returns an upper bound on the bytes in a push of a full batch.
func (r *loadRun) bodySize() int64 { return int64(r.Batch) * r.itemSize() }

// itemSize returns an upper bound on an item's bytes in a push, including base64, keys and names.
func (r *loadRun) itemSize() int64 { return int64(r.mail.Size()+2)/3*4 + 256 }
