package alert_test

//test:package race

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// An old copy of the store is put back after its pending alerts were sent. Once the
// operator reports the copy, those alerts need review. Alerts that were not yet due, and
// new ones, are sent.
func TestRestoredCopySendsNothingTwice(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops", cues: []sendResult{refused}}
	o := newRig(t, alert.Settings{Channels: []alert.Channel{singlePart{c}}, Rules: []alert.Rule{{Kinds: []string{"summary"}, Quiet: siesta}, {}}})
	o.alert("backup-failed", "", "refused")
	o.pass()
	o.clock.Set(at("2026-10-02 13:00"))
	o.alert("summary", "", "quiet")
	o.addAlerts(450, hostSubject) // more than one page, not yet routed
	file := filepath.Join(o.dir, sqlite.FileName)
	testkit.NoError(t, o.real.Close())
	copied, err := os.ReadFile(file)
	testkit.NoError(t, err)
	o.open()
	o.start()
	o.runFor(time.Minute, 5*time.Second)
	testkit.Equal(t, "arrived before", len(c.arrived), 451)

	testkit.NoError(t, o.real.Close())
	testkit.NoError(t, os.WriteFile(file, copied, 0o600))
	o.open()
	o.update(func(tx store.Tx) error { return alert.MarkStoreReplaced(tx, o.clock.Now()) })
	o.alert("epoch-rotated", "", "new")
	o.clock.Advance(time.Hour) // the relay starts later
	o.start()
	o.runFor(3*time.Hour, time.Minute)
	testkit.Equal(t, "arrived in all", fmt.Sprint(len(c.arrived), strings.Count(c.count(), "×1")), "453 453")
	n := map[string]int{}
	for _, d := range o.list() {
		n[d.State]++
		if d.State == store.DeliveryReview && (d.StartedAt.IsZero() || d.Error != "the store is an older copy, so this alert may already have been sent") {
			t.Errorf("got %+v; want when it was due, and why", d)
		}
	}
	testkit.Equal(t, "what became of them", fmt.Sprint(n), "map[delivered:2 needs-review:451]")
	if log := o.log.take(); !strings.Contains(log, "the store is an older copy; its pending alerts may already have been sent") {
		t.Errorf("log: got %s; want a word of it", log)
	}
}
