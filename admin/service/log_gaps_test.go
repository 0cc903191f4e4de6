package service_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func afterHours(n int) time.Time { return admintest.Start.Add(time.Duration(n) * time.Hour) }

func (r *rig) logRestore(receipt restore.Receipt) {
	r.Update(func(tx store.Tx) error { return store.AppendLog(tx, receipt.At, "restore", receipt) })
}

func TestLogGapsFollowFromRestores(t *testing.T) {
	t.Parallel()
	recovery := func(taken, at int) restore.Receipt { // as 0.12.0 logs it
		return restore.Receipt{TakenAt: afterHours(taken), At: afterHours(at)}
	}
	intact := func(taken, at int) restore.Receipt {
		return restore.Receipt{TakenAt: afterHours(taken), At: afterHours(at), From: "epoch"}
	}
	damaged := func(taken, at int) restore.Receipt {
		r := intact(taken, at)
		r.LogGap = &restore.LogGap{From: r.TakenAt, Until: r.At}
		return r
	}
	type restores = []restore.Receipt
	for _, c := range []struct {
		name     string
		restores restores
		filter   admin.LogFilter
		want     string
	}{
		{name: "intact store", restores: restores{intact(1, 2)}},
		{name: "two recoveries", restores: restores{recovery(1, 2), recovery(3, 4)}, want: "1-2 3-4"},
		{name: "overlap", restores: restores{recovery(2, 3), damaged(1, 4)}, want: "1-4"},
		{name: "a newer backup is found", restores: restores{recovery(1, 4), intact(3, 5)}, want: "3-4"},
		{name: "since", restores: restores{recovery(1, 2), recovery(3, 4)}, filter: admin.LogFilter{Since: afterHours(2)}, want: "3-4"},
		{name: "until", restores: restores{recovery(1, 2), recovery(3, 4)}, filter: admin.LogFilter{Until: afterHours(3)}, want: "1-2"},
	} {
		r := newRig(t)
		for _, receipt := range c.restores {
			r.logRestore(receipt)
		}
		var got []string
		for _, g := range testkit.Must(admin.LogGaps(t.Context(), r.Local, c.filter)) {
			got = append(got, fmt.Sprint(g.From.Sub(admintest.Start).Hours(), "-", g.Until.Sub(admintest.Start).Hours()))
		}
		testkit.Equal(t, c.name, strings.Join(got, " "), c.want)
	}
}

func TestStoreThatWentBackInTimeHasALogGap(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	testkit.Must(r.CreateToken(t.Context(), admin.CreateTokenAction{Action: byAnn, Name: "laptop"}))
	r.Clock.Advance(time.Hour)
	testkit.NoError(t, r.Relay.MergeAccess(t.Context(), func(store.Tx) (int, []string, error) { return 1, nil, nil }))
	got := testkit.Must(admin.LogGaps(t.Context(), r.Local, admin.LogFilter{}))
	testkit.Equal(t, "gaps", fmt.Sprint(got), fmt.Sprint([]restore.LogGap{{From: admintest.Start.Add(time.Millisecond), Until: afterHours(1)}}))
}

func TestStolenTokenListsTheChangesThatTheLogLacks(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules)
	testkit.Must(r.CreateToken(t.Context(), admin.CreateTokenAction{Action: byAnn, Name: "laptop"}))
	r.enrol("builder", "tablet", "rotator", "earlier")
	r.Update(func(tx store.Tx) error {
		block := func(fp, source string, at time.Time) error {
			return tx.AddDenial(store.Denial{HostFP: fp, Reason: "mail loop", Source: source, AddedAt: at})
		}
		for i := range 52 {
			testkit.NoError(t, block(key(fmt.Sprint("stranger-", i)).Fingerprint(), relay.SourceOperator, afterHours(1)))
		}
		testkit.NoError(t, block(key("builder").Fingerprint(), relay.SourceOperator, afterHours(2)),
			block(key("tablet").Fingerprint(), "issuer", afterHours(2)), block(key("earlier").Fingerprint(), relay.SourceOperator, afterHours(0)))
		testkit.Must(tx.Revoke(key("earlier"), afterHours(0)))
		testkit.Must(tx.Revoke(key("tablet"), afterHours(1)))
		_, err := tx.Rotate(store.Rotation{Old: key("rotator"), New: key("new key"), Name: "rotator", Record: []byte("{}"), At: afterHours(2)})
		return err
	})
	r.Clock.Advance(2 * time.Hour)
	testkit.Must(r.BlockAccount(t.Context(), admin.AccountAction{Action: admin.Action{Actor: "ann", Reason: "unpaid"}, Account: "acme"}))
	r.Clock.Advance(2 * time.Hour)
	r.logRestore(restore.Receipt{TakenAt: afterHours(1), At: afterHours(3)})

	action := admin.RevokeTokenAction{Action: byAnn, Name: "laptop", Stolen: true}
	text := strings.Join(describe.RevokedToken(testkit.Must(r.RevokeToken(t.Context(), action)), action), "\n")
	for want, count := range map[string]int{
		"The log lacks entries from 2026-10-02T13:00:00Z to 2026-10-02T15:00:00Z": 1,
		"block builder (" + key("builder").Fingerprint() + `): "mail loop"`:       1,
		`block-account account "acme": "unpaid"`:                                  1,
		"revoke tablet (":                                                         1, " block ": 50, "and 3 more of the kind block:": 1, "block tablet": 0, "earlier": 0, "rotator": 0,
	} {
		testkit.Equal(t, "occurrences of "+want, strings.Count(text, want), count)
	}

	testkit.Must(r.CreateToken(t.Context(), admin.CreateTokenAction{Action: byAnn, Name: "later"}))
	action.Name = "later"
	theft := testkit.Must(r.RevokeToken(t.Context(), action)).Stolen
	testkit.Equal(t, "gaps and changes of a token from after the recovery", len(theft.LogGaps)+len(theft.Unattributed), 0)
}
