package describe

import (
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func ordinaryRestore() restore.Receipt {
	taken := time.Date(2027, 1, 5, 3, 17, 0, 0, time.UTC)
	r := restore.Receipt{At: taken.Add(9 * time.Hour), TakenAt: taken, Rollback: "old.db", Undo: "a command",
		Before: &store.Totals{Enrolments: 42, Items: 18}, After: store.Totals{Enrolments: 41, Items: 18},
		LostHosts: new(int64(1)), LostHostNames: []string{"build-7"}}
	r.Carried.Revocations = 2
	return r
}

func planText(r restore.Receipt) string {
	s := RestorePlanSummary(r, "relay.example", false)
	rows, warnings := s.Lines(Layout{Width: 80, Wrap: func(text string, _ int) []string { return []string{text} }})
	text := s.Title
	for _, f := range append(rows, warnings...) {
		text += "\n" + f.Label + f.Value
	}
	return text
}

func TestRestorePlanSummary(t *testing.T) {
	testkit.Equal(t, "the plan", planText(ordinaryRestore()), `Restore relay.example to the backup of 03:17 UTC today (9 hours ago)?
hosts    42 -> 41   build-7 will enrol again
mail     18 queued, all kept
access   2 later revocations are kept
undo     the present store is kept`)

	type receipt = restore.Receipt
	for _, tt := range []struct {
		name        string
		change      func(*receipt)
		want, avoid string
	}{
		{"half of the hosts", func(r *receipt) { *r.LostHosts = 21 }, "build-7 and 20 more", "!"},
		{"most hosts, and others return", func(r *receipt) { *r.LostHosts = 22 }, "MOST hosts (22 of 42)", "ALL"},
		{"all hosts", func(r *receipt) { *r.LostHosts, r.After.Enrolments = 42, 0 }, "ALL hosts", "MOST"},
		{"a host that the bucket revokes", func(r *receipt) { *r.LostHosts, r.LostHostNames = 0, nil }, "42 -> 41", "enrol"},
		{"a hostile name", func(r *receipt) { r.LostHostNames[0] = "no host\x1b" }, `"no host?" will`, "\x1b"},
		{"mail that does not fit", func(r *receipt) { r.NewerMail, r.After.Items = 7, 11 }, "18 -> 11 queued; 7 left out", "all kept"},
		{"mail from the bucket", func(r *receipt) { r.Before, r.Carried.Mail, r.Carried.OffsiteMail = nil, 7, 7 }, "18 queued, 7 from the bucket", "any"},
		{"damaged mail that the bucket had", func(r *receipt) { r.Undo, r.NewerMail, r.Carried.OffsiteMail = "", 2, 2 }, "2 from the bucket", "left out"},
		{"a damaged store", func(r *receipt) { r.Undo = "" }, "not possible", "all kept"},
		{"a lost volume", func(r *receipt) { *r = receipt{After: r.After} }, "41 from the backup", "undo"},
		{"no later changes", func(r *receipt) { r.Carried.Revocations = 0 }, "undo", "access"},
		{"an older backup", func(r *receipt) { r.At = r.At.AddDate(0, 0, 3) }, "on 5 Jan 2027 (3 days ago)", "today"},
		{"a store to remove", func(r *receipt) { r.Removed = []string{"/data/a.db"} }, "the replaced store a.db", "/data"},
	} {
		r := ordinaryRestore()
		tt.change(&r)
		if got := planText(r); !strings.Contains(got, tt.want) || strings.Contains(got, tt.avoid) {
			t.Errorf("%s: got\n%s\nwant %q without %q", tt.name, got, tt.want, tt.avoid)
		}
	}
}

func TestRestorePlanCountsMailFromTheBucket(t *testing.T) {
	var r restore.Receipt
	r.Carried.Mail, r.Carried.OffsiteMail, r.NewerMail = 9, 7, 2
	testkit.Equal(t, "newer mail", RestorePlan(r).Value("newer mail"), "9 queued items kept, 7 from the bucket; senders must resend only what it lacked")
}
