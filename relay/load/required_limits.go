package load

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay"
)

// A need is what a load asks of one limit of a relay.
type requiredLimit struct {
	limit string // as in protocol.md
	want  int64
	flag  string // what asks for it
	field relay.LimitField
}

// limitVariable is the environment variable of a relay that sets a limit.
func limitVariable(limit string) string { return "MBX_RELAY_LIMIT_" + strings.ToUpper(limit) }

func limitSetting(limit string, value int64) string {
	return fmt.Sprintf("%s=%d", limitVariable(limit), value)
}

// limitSettings are what a relay has to be started with, as VARIABLE=VALUE.
func limitSettings(needs []requiredLimit) []string {
	var list []string
	for _, n := range needs {
		list = append(list, limitSetting(n.limit, n.want))
	}
	return list
}

// enrolPerMinute lets hosts enrol, run after run.
const enrolPerMinute = 10_000

// requiredLimits are all limits that a load may be over, and no setting over its bounds.
func (r *loadRun) requiredLimits() []requiredLimit {
	size, waiting, flagName := int64(r.mail.Size()), int64(max(r.Backlog, r.Batch)), "--backlog"
	if r.Backlog < r.Batch {
		flagName = "--batch"
	}
	list := []requiredLimit{
		{limit: "max_item_bytes", want: size, flag: "--size"},
		{limit: "max_batch", want: int64(r.Batch), flag: "--batch"},
		// One sender alone may take all the room at a target.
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
		for i := range list {
			if n := &list[i]; n.limit == f.Name {
				n.field, n.want = f, min(n.want, f.Max)
			}
		}
	}
	return list
}

// exceededLimits are the needs that are over what a relay serves, or over the default of a
// limit that it does not serve.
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

// fitToLimits compares the load with the limits that the relay serves, and chooses how
// much may be under way to one target. What does not fit is an *AskError. The
// settings that it returns cannot be known before: the relay does not tell.
func (r *loadRun) fitToLimits(served map[string]int64) (unpublished []string, err error) {
	const maxBody = 8 << 20 // of any request; no setting lifts it
	if r.bodySize() > maxBody {
		return nil, configErrorf("a push of %d items of %d bytes exceeds the request limit of 8 MiB: use --batch %d at most", r.Batch, r.mail.Size(), maxBody/r.itemSize())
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

// defaultBacklog is how many items the relay lets wait for one target, 1000 at most or as many
// as a push has.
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

// pushesPerMinute is how often one sender may push in a minute: without a rate
// nobody knows.
func (r *loadRun) pushesPerMinute() int64 {
	limit := int64(math.MaxInt64)
	if r.Items > 0 { // senders take from one lot: one may get most of it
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

// bodySize is how large a push of a full batch is, in bytes; at most.
func (r *loadRun) bodySize() int64 { return int64(r.Batch) * r.itemSize() }

// itemSize is what an item takes in the body of a push: base64, keys and names.
func (r *loadRun) itemSize() int64 { return int64(r.mail.Size()+2)/3*4 + 256 }
