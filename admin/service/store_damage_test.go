package service_test

import (
	"bytes"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
)

// queueMail queues an item for host b and returns it with its seq.
func (r *rig) queueMail(id string) store.Item {
	it := storetest.Mail(key("b"), key("a"), id, 7000)
	r.Update(func(tx store.Tx) (err error) { it.Seq, err = tx.Insert(it); return err })
	return it
}

func TestBackupsContinueWithDamagedItems(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.enrol("a", "b")
	queued, held := r.queueMail("queued"), r.queueMail("held")
	r.queueMail("intact")
	r.Update(func(tx store.Tx) error { return tx.Hold(held.Target, held.Seq, r.Now(), "test", "reason") })
	testdb.FlipBit(t, r.SQLite, queued.Wire)
	testdb.FlipBit(t, r.SQLite, held.Wire)
	for _, job := range []string{admin.JobBackup, admin.JobDrill, admin.JobBackup} {
		if run := r.RunJob(job, nil); run.Outcome != store.OutcomeOK {
			t.Fatalf("%s: got %s; want it to pass", job, run.Detail)
		}
	}
	r.wantAlerts(t, "each item once", "item-damaged: item", "item-damaged: item")
	if s, err := r.Status(t.Context()); err != nil || s.Totals.Held != 2 || len(s.Problems) != 0 {
		t.Errorf("got %+v, %v, %v; want 2 held items and no problem", s.Totals, s.Problems, err)
	}
}

// No request reads the damaged page here: the failed backup leads to it.
func TestDamagedPageShowsInStatusAndAlerts(t *testing.T) {
	t.Parallel()
	r := newRig(t, withIdleDispatcher)
	r.Update(func(tx store.Tx) error {
		return tx.PutEncKey(key("a"), "a", store.EncKey{EncPub: "on the damaged page", At: r.Now()})
	})
	const pageSize = 8192
	var page int
	invert := func(file []byte) { file[page] ^= 0xff } // the page type
	testdb.Damage(t, r.SQLite, func(file []byte) {
		page = bytes.Index(file, []byte("on the damaged page")) / pageSize * pageSize
		invert(file)
	})
	defer testdb.Damage(t, r.SQLite, invert) // for the check at the end of the test
	r.RunJob(admin.JobBackup, nil)
	r.monitor()
	r.monitor()
	r.wantAlerts(t, "damage", "store-damaged: "+relay.DamageProblem)
	s, err := r.Status(t.Context())
	if err != nil || !slices.Contains(s.Problems, relay.DamageProblem) || !slices.Contains(s.PublicProblems(), relay.DamageProblem) {
		t.Errorf("got %q, %v; want the damage listed", s.Problems, err)
	}
}
