package host

import (
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestDraftLimits(t *testing.T) {
	alpha, beta := relayOnlyPair(newWorld(t))
	ctx := t.Context()
	question := testkit.Must(alpha.Send(ctx, Draft{To: []string{"owner"}, Subject: "s"})).ID
	list := func(n int, text string) []string { return slices.Repeat([]string{text}, n) }
	for _, tt := range []struct {
		want      string
		limit     int
		set       func(d *Draft, n int)
		inReplies bool
	}{
		{"at most 100 recipients", 100, func(d *Draft, n int) { d.To = list(n, "owner@"+beta.Name()) }, false},
		{"at most 100 references", 100, func(d *Draft, n int) { d.Refs = list(n, "r") }, true},
		{"at most 2048 characters", 2048, func(d *Draft, n int) { d.Refs = []string{strings.Repeat("é", n)} }, true},
		{"at most 1000 tags", 1000, func(d *Draft, n int) { d.Tags, d.Failed = list(n, "t"), true }, true},
		{"at most 256 KiB", 256 << 10, func(d *Draft, n int) { d.Tags = []string{"t", strings.Repeat("t", n-1)} }, true},
		{"thread may have at most 300", 300, func(d *Draft, n int) { d.Thread = strings.Repeat("é", n) }, false},
		{"replies to may have at most 300", 300, func(d *Draft, n int) { d.ReplyTo = strings.Repeat("é", n) }, false},
	} {
		d := Draft{To: []string{"owner@" + beta.Name()}, Subject: "s"}
		tt.set(&d, tt.limit)
		_, err := alpha.Send(ctx, d)
		testkit.Succeeds(t, tt.want, err)

		tt.set(&d, tt.limit+1)
		_, err = alpha.Send(ctx, d)
		testkit.ErrorIs(t, tt.want, err, ErrBadMail)
		testkit.Contains(t, "the error", err.Error(), tt.want)
		if tt.inReplies {
			_, err = alpha.reply(ctx, "owner", question, StateRead, d)
			testkit.ErrorIs(t, "a reply with "+tt.want, err, ErrBadMail)
		}
	}
}

func TestRecipientsAreCountedBeforeTheyAreResolved(t *testing.T) {
	_, err := newWorld(t).host("alpha").Send(t.Context(), Draft{To: slices.Repeat([]string{"owner@unknown"}, 101), Subject: "s"})
	testkit.ErrorIs(t, "send", err, ErrBadMail)
}
