package sqlite

import (
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// On a full disk, a series of commands that each open the store and drop an item must keep
// working. Each must reuse the WAL space that the previous one took.
func TestFullDeviceOpenedAgainAndAgain(t *testing.T) {
	t.Parallel()
	dir := testkit.SmallVolume(t, 16)
	o := testOptions(dir)
	o.Free = nil
	s := mustOpen(t, o)
	const items = 20
	applyChanges(t, s, enrolThreeHosts)
	for i := range items {
		id := fmt.Sprint("m", i)
		applyChanges(t, s, func(tx store.Tx) error { return push(tx, storetest.Mail(key("beta"), key("alpha"), id, 40_000)) }, holdItem("beta", id, early, "op"))
	}
	checkedClose(t, s)
	if err := fill(dir + "/filler"); err != nil {
		t.Fatal(err)
	}
	for i := range items {
		if free := freeBytes(t, dir); i == 0 && free > 0 {
			t.Fatalf("%d bytes are free; want none", free)
		}
		s := mustOpen(t, o)
		err := s.Update(t.Context(), func(tx store.Tx) error {
			h, err := tx.HeldItem(key("beta"), int64(i+1))
			if err != nil {
				return err
			}
			h.Item.Held = true
			if err := tx.Drop(h.Item); err != nil {
				return err
			}
			n := storetest.Mail(key("alpha"), key("relay"), fmt.Sprint("notice", i), 300)
			n.Kind = store.KindExpired
			if _, err := tx.Insert(n); err != nil {
				return err
			}
			return tx.AppendLog(late, "discard", []byte("{}"))
		})
		if err != nil {
			t.Fatalf("drop %d of %d: %v", i+1, items, err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
