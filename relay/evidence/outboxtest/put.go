package outboxtest

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

var putTests = []subtest{
	{"an event is stored intact", func(h *harness) {
		at := func(year int) time.Time {
			return time.Date(year, 12, 31, 23, 59, 59, int(999*time.Millisecond), time.UTC)
		}
		plain := h.newEvent()
		large, wide, ends := plain, plain, plain
		large.ID, large.Payload = uuid.New(), fmt.Appendf(nil, `{"text":"%s"}`, strings.Repeat("x", evidence.MaxPayload-len(`{"text":""}`)))
		wide.ID, wide.Aggregate, wide.AggregateSeq = uuid.New(), strings.Repeat("𝄞", evidence.MaxName), 1<<62
		wide.Fence = evidence.Fence{Resource: "'; --", ID: "\\ \" ' % é 😀", Version: 1 << 62}
		wide.Payload = []byte(`{"b":"é 😀 \" \\ \n \u001f","a":[1.5e300,-0.001,true,null,{"z":{},"y":[]}],"":"","\ufb33":1,"\ud83d\ude00":2}`)
		ends.ID, ends.At, ends.Class = uuid.New(), at(1970), evidence.Redacted
		last := ends
		last.ID, last.At, last.Class, last.Type = uuid.New(), at(9999), evidence.Unclassified, evidence.Types[len(evidence.Types)-1]
		events := []evidence.Event{plain, large, wide, ends, last}
		for i := range events {
			events[i].Digest = ""
			events[i] = h.mustCheck(events[i])
		}
		h.mustPut(events...)
		h.reopen()
		rows := h.mustClaim(10)
		wantEvents(h, "claimed", rows, events...)
		for _, r := range rows[:2] {
			h.want("projectable", evidence.CheckProjectable(r.Event), nil)
		}
	}},
	{"optional fields are filled in", func(h *harness) {
		e := h.newEvent()
		e.ID, e.Schema, e.DigestScheme, e.Digest, e.At = uuid.Nil, "", "", "", time.Time{}
		h.mustPut(e, e) // each gets its own ID
		rows := h.mustClaim(10)
		h.want("events", len(rows), 2)
		for _, r := range rows {
			h.want("projectable", evidence.CheckProjectable(r.Event), nil)
			h.want("occurred at", r.Event.At, h.Now())
		}
	}},
	{"a repeated event changes nothing", func(h *harness) {
		e, other := h.newEvent(), h.newEvent()
		again := e
		again.Payload = bytes.ReplaceAll(e.Payload, []byte(":"), []byte(" : ")) // the digest stays the same
		for _, when := range []struct {
			name   string
			become func()
			state  evidence.State
		}{
			{"pending", func() { h.mustPut(e) }, evidence.Pending},
			{"claimed", func() { h.mustClaim(1) }, evidence.InFlight},
			{"delivered", func() {
				must(h.Recover(h.Context(), h.Now().Add(time.Millisecond), h.Now()))(h, "recover")
				h.claimAndDeliver(1)
			}, evidence.Delivered},
		} {
			when.become()
			written, err := h.Put(h.Context(), []evidence.Event{again})
			h.want(when.name+": written", written, 0)
			wantErr(h, when.name, err, nil)
			h.want(when.name+": counts", h.nonZeroCounts(), map[evidence.State]int64{when.state: 1})
		}
		written, err := h.Put(h.Context(), []evidence.Event{e, other, other, again})
		h.want("beside a new one that is there twice: written", written, 1)
		wantErr(h, "beside a new one that is there twice", err, nil)
		wantEvents(h, "claimed", h.mustClaim(10), other)
	}},
	{"an ID cannot be reused for another event", func(h *harness) {
		e := h.newEvent()
		h.mustPut(e)
		var other evidence.Event
		for what, change := range map[string]func(){
			"another type":      func() { other.Type = "span.committed" },
			"another aggregate": func() { other.Aggregate = "run/2" },
			"another place":     func() { other.AggregateSeq++ },
			"another payload":   func() { other.Payload, other.Digest = []byte(`{"run":"another"}`), "" },
		} {
			other = e
			change()
			_, err := h.Put(h.Context(), []evidence.Event{h.newEvent(), other, h.newEvent()})
			wantRefused(h, what, err, evidence.CodeExists)
		}
		wantEvents(h, "claimed", h.mustClaim(10), e)
		fresh := h.newEvent()
		other.ID = fresh.ID
		_, err := h.Put(h.Context(), []evidence.Event{fresh, other})
		wantRefused(h, "two in one call", err, evidence.CodeExists)
		h.want("claimed after that", len(h.mustClaim(10)), 0)
	}},
	{"an empty put writes nothing", func(h *harness) {
		h.mustPut()
		h.want("claimed", len(h.mustClaim(10)), 0)
	}},
	{"a cancelled call changes nothing", func(h *harness) {
		h.mustPut(h.newEvent())
		ctx, cancel := context.WithCancel(h.Context())
		cancel()
		_, err := h.Put(ctx, h.newEvents(2))
		wantErr(h, "put", err, context.Canceled)
		_, err = h.Claim(ctx, 10, h.Now())
		wantErr(h, "claim", err, context.Canceled)
		h.want("counts", h.nonZeroCounts(), map[evidence.State]int64{evidence.Pending: 1})
	}},
}

// claimAndDeliver claims n events and marks them delivered.
func (h *harness) claimAndDeliver(n int) []evidence.Row {
	h.Helper()
	rows := h.mustClaim(n)
	h.mustFinish(n, evidence.Outcome{State: evidence.Delivered}, rows...)
	return rows
}

var refusalTests = []subtest{
	{"an invalid event fails the whole put", func(h *harness) {
		const secret = "s3cret-of-a-payload"
		for _, tt := range []struct {
			name, code string
			change     func(e *evidence.Event)
		}{
			{"no organization", evidence.CodeBadEvent, func(e *evidence.Event) { e.OrgID = uuid.Nil }},
			{"another schema", evidence.CodeBadEvent, func(e *evidence.Event) { e.Schema = "evidence.v2" }},
			{"an unknown type", evidence.CodeBadEvent, func(e *evidence.Event) { e.Type = "run.started" }},
			{"no aggregate", evidence.CodeBadEvent, func(e *evidence.Event) { e.Aggregate = "" }},
			{"a long aggregate", evidence.CodeBadEvent, func(e *evidence.Event) { e.Aggregate = strings.Repeat("a", evidence.MaxName+1) }},
			{"a line in an aggregate", evidence.CodeBadEvent, func(e *evidence.Event) { e.Aggregate = "a\nb" }},
			{"a sequence from 0", evidence.CodeBadEvent, func(e *evidence.Event) { e.AggregateSeq = 0 }},
			{"a time out of range", evidence.CodeBadEvent, func(e *evidence.Event) { e.At = time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC) }},
			{"no class", evidence.CodeBadEvent, func(e *evidence.Event) { e.Class = "" }},
			{"an unknown class", evidence.CodeBadEvent, func(e *evidence.Event) { e.Class = "public" }},
			{"the prohibited class", evidence.CodeProhibited, func(e *evidence.Event) { e.Class = evidence.Prohibited }},
			{"no fence", evidence.CodeBadEvent, func(e *evidence.Event) { e.Fence = evidence.Fence{} }},
			{"a fence of version 0", evidence.CodeBadEvent, func(e *evidence.Event) { e.Fence.Version = 0 }},
			{"no payload", evidence.CodeBadPayload, func(e *evidence.Event) { e.Payload = nil }},
			{"a payload that is no JSON", evidence.CodeBadPayload, func(e *evidence.Event) { e.Payload = []byte(`{"token":"` + secret) }},
			{"a payload that is no object", evidence.CodeBadPayload, func(e *evidence.Event) { e.Payload = []byte(`["` + secret + `"]`) }},
			{"a member twice", evidence.CodeBadPayload, func(e *evidence.Event) { e.Payload = []byte(`{"a":1,"a":"` + secret + `"}`) }},
			{"a payload too large", evidence.CodeBadPayload, func(e *evidence.Event) {
				e.Payload = fmt.Appendf(nil, `{"text":"%s"}`, strings.Repeat("x", evidence.MaxPayload))
			}},
			{"a payload with a class", evidence.CodeOwnClass, func(e *evidence.Event) { e.Payload = []byte(`{"redaction_class":"metadata"}`) }},
			{"a payload with a fence", evidence.CodeOwnFence, func(e *evidence.Event) { e.Payload = []byte(`{"tombstone_fence":{}}`) }},
			{"another payload's digest", evidence.CodeBadDigest, func(e *evidence.Event) { e.Digest = h.newEvent().Digest }},
			{"another scheme of digests", evidence.CodeBadDigest, func(e *evidence.Event) { e.DigestScheme = "sha256" }},
		} {
			e := h.newEvent()
			if tt.code != evidence.CodeBadDigest {
				e.Digest = ""
			}
			tt.change(&e)
			written, err := h.Put(h.Context(), []evidence.Event{h.newEvent(), e, h.newEvent()})
			wantRefused(h, tt.name, err, tt.code)
			h.want(tt.name+": written", written, 0)
			if err != nil && strings.Contains(err.Error(), secret) {
				h.Errorf("%s: got %q; want nothing of the payload in it", tt.name, err)
			}
		}
		h.want("counts", h.nonZeroCounts(), map[evidence.State]int64{})
	}},
}
