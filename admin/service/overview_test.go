package service_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
)

// The overview lists the deepest and oldest queues, and log searches ignore case.
func TestOverviewAndLog(t *testing.T) {
	t.Parallel()
	r := newPopulatedRig(t)
	for i := range 10 {
		r.enrol(fmt.Sprint("more-", i))
		r.put(fmt.Sprint("more-", i), "m", "Alpha")
	}
	r.refusedPush("delta", "none")
	o, err := r.Overview(t.Context())
	if err != nil || len(o.Deepest) != 8 || len(o.Longest) != 8 || o.Deepest[0].Target.Name != "beta" || o.Longest[0].Target.Name != "beta" ||
		o.Refused != 1 || o.Drill != nil || o.Totals.Items != 17 || o.Totals.Held != 0 || len(o.Jobs) == 0 {
		t.Errorf("got %+v, %v; want the top queues and the totals", o, err)
	}
	r.Update(func(tx store.Tx) error {
		for i := range 520 {
			op, receipt := "sweep", `{"n":1}`
			if i == 3 {
				op, receipt = "drill", `{"v":1,"type":"relay-drill","passed":true,"file":"/Backups/One.db"}`
			}
			if i == 5 {
				op, receipt = "restore", `{"file":"/backups/one.db"}`
			}
			if err := tx.AppendLog(r.Now(), op, []byte(receipt)); err != nil {
				return err
			}
		}
		return nil
	})
	if o, err = r.Overview(t.Context()); err != nil || o.Drill == nil || !o.Drill.Passed || o.Drill.File != "/Backups/One.db" {
		t.Errorf("got %+v, %v; want the last drill", o.Drill, err)
	}
	for _, tt := range []struct {
		f    admin.LogFilter
		want []string
	}{
		{admin.LogFilter{Text: "backups/ONE", Limit: 10}, []string{"restore", "drill"}},
		{admin.LogFilter{Text: "backups/one", Limit: 1}, []string{"restore"}},
		{admin.LogFilter{Text: "DRILL", Limit: 10}, []string{"drill"}},
		{admin.LogFilter{Text: "one", Op: "drill", Limit: 10}, []string{"drill"}},
		{admin.LogFilter{Text: "two", Limit: 10}, nil},
		{admin.LogFilter{Op: "restore", Limit: 10}, []string{"restore"}},
		{admin.LogFilter{Limit: 3}, []string{"sweep", "sweep", "sweep"}},
	} {
		list, err := r.Log(t.Context(), tt.f)
		var got []string
		for _, l := range list {
			got = append(got, l.Op)
		}
		if err != nil || !slices.Equal(got, tt.want) {
			t.Errorf("%+v: got %q, %v; want %q", tt.f, got, err, tt.want)
		}
	}
	restored, err := r.Log(t.Context(), admin.LogFilter{Text: "one", Limit: 1})
	if err != nil || len(restored) != 1 {
		t.Fatalf("got %v, %v; want a line", restored, err)
	}
	before, err := r.Log(t.Context(), admin.LogFilter{Text: "one", Before: restored[0].ID, Limit: 10})
	if err != nil || len(before) != 1 || before[0].Op != "drill" {
		t.Errorf("before it: got %v, %v; want the drill", before, err)
	}
}
