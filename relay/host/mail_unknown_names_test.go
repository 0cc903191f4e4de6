package host

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

//test:slow
func TestUnknownNamesAreReported(t *testing.T) {
	for _, c := range []struct{ to, states, alert string }{
		{"reveiwer", "undelivered undelivered", "Undelivered to reveiwer: s"},
		{"role:qs", "undelivered undelivered", "Undelivered to role:qs: s"},
		{"owner@beta reveiwer", "confirmed undelivered", "Undelivered to reveiwer: s"},
		{"reviewer", "confirmed handed-over", ""},
		{"role:qa", "confirmed handed-over", ""},
		{"role:local", "handed-over handed-over", ""},
		{"*", "confirmed confirmed", ""},
	} {
		for _, overLAN := range []bool{true, false} {
			t.Run(fmt.Sprint(c.to, " LAN=", overLAN), func(t *testing.T) {
				storetest.SkipUnlessQuick(t, c.to == "reveiwer" || !overLAN && (c.to == "reviewer" || c.to == "role:qs"))
				w := newWorld(t)
				alpha, beta, gamma := w.host("alpha"), w.host("beta"), w.host("gamma")
				pair(alpha, beta, overLAN)
				pair(alpha, gamma, overLAN)
				testkit.NoError(t, beta.AddMailbox(t.Context(), "reviewer", []string{"qa"}))
				testkit.NoError(t, alpha.AddMailbox(t.Context(), "helper", []string{"local"}))
				msg := alpha.sendBytes(1, strings.Fields(c.to)...).ID
				for range 2 { // the second round must change nothing
					runRounds(alpha, beta, gamma)
					r := testkit.Must(alpha.SentMail(t.Context(), msg)).Routes
					testkit.Equal(t, "states", r[0].State+" "+r[1].State, c.states)
					testkit.Equal(t, "alerts", strings.Join(alpha.alerts("builder"), "|"), c.alert)
					w.clock.Advance(16 * 24 * time.Hour)
				}
				testkit.Equal(t, "open checks", alpha.count("name_checks"), 0)
			})
		}
	}
}

func TestUnknownNameAtAHostThatSendsNoReport(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	msg := alpha.sendBytes(1, "reveiwer").ID
	runRounds(alpha)
	testkit.EqualSlices(t, "early alerts", alpha.alerts("builder"), nil)
	w.clock.Advance(2 * hostdb.NameWait)
	alpha.tick()
	testkit.Equal(t, "state", alpha.routeState(msg), "unconfirmed")
	beta.tick()
	testkit.Equal(t, "state after a late report", alpha.routeState(msg), "unconfirmed")
	testkit.EqualSlices(t, "alerts", alpha.alerts("builder"), []string{"Undelivered/unconfirmed to reveiwer: s"})
}

func TestOlderSenderGetsNoReport(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	alpha.sendBytes(1, "reveiwer")
	alpha.sql(`UPDATE messages SET envelope = CAST(json_remove(CAST(envelope AS TEXT), '$.meta.report_unknown') AS BLOB)`)
	testkit.Equal(t, "handed over", alpha.tick().LAN.Sent, 1)
	testkit.Equal(t, "receipts", beta.count("receipts_out"), 0)
}
