package alert_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const (
	withCommand = "the backup is overdue; run: agentmbx relay backup"
	relayNote   = "\nThis alert is for https://relay.example; to run its commands on another machine, add that relay's --context."
)

func TestAlertWithACommandNamesItsRelay(t *testing.T) {
	t.Parallel()
	for _, h := range httpChannels {
		t.Run(h.kind, func(t *testing.T) {
			t.Parallel()
			p := newMockService(t, false, respondWith(http.StatusOK, h.good))
			o := newRig(t, to(open(t, fmt.Sprintf(h.settings, p.URL), alert.ChannelOptions{})))
			o.alert("backup-overdue", "", withCommand)
			o.pass()
			testkit.Equal(t, "the stored text", o.onlyDelivery().Text, withCommand+relayNote)
			o.SendDirect(t.Context(), store.Alert{At: noon, Kind: "failing", Text: withCommand})
			o.alert("disk-low", "", "free disk space is low")
			o.pass()
			testkit.Equal(t, "requests", len(p.bodies), 3)
			for i, want := range []int{1, 1, 0} {
				testkit.Equal(t, "notes in "+p.bodies[i], strings.Count(p.bodies[i], "add that relay's --context"), want)
			}
		})
	}
}

// The note counts towards a channel's limit. It is added once, however many alerts and attempts a delivery has.
func TestRelayNoteIsSplitAndRetriedWithTheText(t *testing.T) {
	t.Parallel()
	var p *mockService
	p = newMockService(t, false, func(w http.ResponseWriter, r *http.Request) {
		if p.count() == 2 {
			w.WriteHeader(http.StatusTooManyRequests)
		}
		fmt.Fprint(w, `{"id":"x1","event":"message"}`)
	})
	o := newRig(t, to(open(t, `{"type":"ntfy","url":"`+p.URL+`/topic"}`, alert.ChannelOptions{})))
	full := numbered("a", 4090-len(withCommand)) + " " + withCommand
	o.alert("backup-overdue", "", full)
	o.pass()
	o.runFor(time.Minute, time.Minute)
	testkit.Equal(t, "state", o.onlyDelivery().State, store.DeliveryDelivered)
	testkit.Equal(t, "requests", len(p.bodies), 3)
	testkit.Equal(t, "the first part", p.bodies[0], full+"\n")
	testkit.Equal(t, "the second part", p.bodies[2], relayNote[1:])

	o.alert("drill-overdue", "", withCommand)
	o.alert("drill-overdue", "", withCommand)
	o.pass()
	testkit.Equal(t, "notes in a group", strings.Count(p.bodies[3], relayNote), 1)
}

// An earlier release split its text without the note.
func TestHalfSentAlertKeepsItsParts(t *testing.T) {
	t.Parallel()
	p := newMockService(t, false, respondWith(http.StatusOK, `{"id":"x1","event":"message"}`))
	ch := open(t, `{"type":"ntfy","url":"`+p.URL+`/topic"}`, alert.ChannelOptions{})
	o := newRig(t, to(ch))
	o.storeHalfSent(ch, []string{numbered("a", 4090) + "\n", withCommand}, 0b1)
	o.pass()
	testkit.Equal(t, "the rest", strings.Join(p.bodies, ""), withCommand)
}
