package delivery_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// An old copy of the store is put back after its pending alerts were sent. Once the
// operator reports the copy, those alerts need review. Alerts that were not yet due, and
// new ones, are sent.
func TestCopiedStoreSendsNothingTwice(t *testing.T) {
	t.Parallel()
	c := &chat{name: "ops", cues: []cue{refused}}
	o := newOffice(t, delivery.Settings{Channels: []delivery.Channel{whole{c}}, Rules: []delivery.Rule{{Kinds: []string{"summary"}, Quiet: siesta}, {}}})
	o.alert("backup-failed", "", "refused")
	o.pass()
	o.clock.Store(at("2026-10-02 13:00").UnixMilli())
	o.alert("summary", "", "quiet")
	o.storm(450, func(i int) string { return fmt.Sprint("host ", i) }) // more than one page, not yet routed
	file := filepath.Join(o.dir, sqlite.FileName)
	must(t, o.real.Close())
	copied, err := os.ReadFile(file)
	must(t, err)
	o.open()
	o.start()
	o.sit(time.Minute, 5*time.Second)
	sameStage(t, "arrived before", len(c.arrived), 451)

	must(t, o.real.Close())
	must(t, os.WriteFile(file, copied, 0o600))
	o.open()
	o.update(func(tx store.Tx) error { return delivery.Copied(tx, o.now()) })
	o.alert("epoch-rotated", "", "new")
	o.clock.Add(time.Hour.Milliseconds()) // the relay starts later
	o.start()
	o.sit(3*time.Hour, time.Minute)
	sameStage(t, "arrived in all", fmt.Sprint(len(c.arrived), strings.Count(c.count(), "×1")), "453 453")
	n := map[string]int{}
	for _, d := range o.list() {
		n[d.State]++
		if d.State == store.DeliveryReview && (d.StartedAt.IsZero() || d.Error != "the store is an older copy, so this alert may already have been sent") {
			t.Errorf("got %+v; want when it was due, and why", d)
		}
	}
	sameStage(t, "what became of them", n, "map[delivered:2 needs-review:451]")
	if log := o.log.take(); !strings.Contains(log, "the store is an older copy; its pending alerts may already have been sent") {
		t.Errorf("log: got %s; want a word of it", log)
	}
}
