package offsite

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func testMessage(id string, at time.Time) store.Item {
	return store.Item{Target: wire.PublicKey{1}, Kind: store.KindEnvelope, ID: id, Hash: wire.Hash([]byte(id)), AcceptedAt: at, Wire: []byte(id)}
}

func TestUnfinishedBase(t *testing.T) {
	old, recent := testMessage("old", created.Add(-time.Minute)), testMessage("recent", created.Add(2*time.Minute))
	otherQueue, arrived := testMessage("other queue", created.Add(time.Minute)), testMessage("arrived", created.Add(2*time.Hour))
	otherQueue.Target = wire.PublicKey{2}
	type mail = []store.Item
	for _, c := range []struct {
		name                             string
		earlier, expected, base, newMail mail
		unfinished                       bool
	}{
		{name: "empty base", newMail: mail{arrived}},
		{name: "new mail went first", expected: mail{recent}, newMail: mail{arrived}, unfinished: true},
		{name: "only the end is missing", expected: mail{recent}, base: mail{recent}, unfinished: true},
		{name: "the backup has the base", expected: mail{old}, newMail: mail{arrived}},
		{name: "an earlier generation has both queues", earlier: mail{otherQueue, recent}, expected: mail{recent, otherQueue}, newMail: mail{arrived}},
		{name: "an earlier generation has only the newer queue", earlier: mail{recent}, expected: mail{recent, otherQueue}, newMail: mail{arrived}, unfinished: true},
		// Version 0.12.0 does not describe its base.
		{name: "undescribed, without an earlier generation", base: mail{old}, unfinished: true},
		{name: "undescribed, and an earlier generation has what was uploaded", earlier: mail{old, recent}, base: mail{old, recent}},
		{name: "undescribed, and an earlier generation lacks some of it", earlier: mail{old}, base: mail{old, recent}, unfinished: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t).as(&memoryMember{place: "here"})
			r.checkIn(created, false)
			upload := func(w *MailWriter, items mail, base bool) {
				if len(items) > 0 {
					testkit.NoError(t, w.Add(items, base), w.Flush(r.Context()))
				}
			}
			upload(testkit.Must(r.NewMailWriter(r.Context(), created, created, nil, nil)), c.earlier, false)
			w := testkit.Must(r.NewMailWriter(r.Context(), created, created.Add(time.Hour), nil, nil))
			for _, it := range c.expected {
				w.ExpectInBase(it)
			}
			upload(w, c.newMail, false)
			upload(w, c.base, true)

			reader := MailReader{Has: Segments{}, TakenAt: created, Now: created, Add: func([]store.Item) error { return nil }}
			lost, err := reader.Read(r.Context(), r.Folder)
			testkit.NoError(t, append(lost, err)...)
			if err := reader.Unfinished(); (err != nil) != c.unfinished {
				t.Errorf("got %v; want unfinished %v", err, c.unfinished)
			}
		})
	}
}
