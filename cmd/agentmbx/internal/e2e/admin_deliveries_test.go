package e2e

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// An alert that was being sent when the relay died needs review. The operator can resolve
// it without restarting the relay.
func TestResolveDeliveryLeftByKilledRelay(t *testing.T) {
	t.Parallel()
	dir, _ := keyedStore(t)
	st, err := sqlite.Open(t.Context(), sqlite.Options{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	at := time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)
	err = st.Update(t.Context(), func(tx store.Tx) error {
		return tx.PutDelivery(store.Delivery{ID: "left", Channel: "ops", To: "hooks.example.org", Kind: "disk-low", Text: "the disk is nearly full", Alerts: 1,
			State: store.DeliverySending, CreatedAt: at, StartedAt: at, Attempts: 1, Parts: 2, Confirmed: 1})
	})
	if err := st.Close(); err != nil {
		t.Fatal(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	deliveries := func(args ...string) commandResult {
		return runProgram(t, []string{"MBX_RELAY_DIR=" + dir}, append([]string{"relay", "admin", "deliveries"}, args...)...)
	}
	list := deliveries("--state", "needs-review")
	for _, want := range []string{"left", "needs-review", "ops", "disk-low", "1 of 2", "2026-10-02T12:00:00Z", "hooks.example.org", "the relay stopped while sending this alert", "the disk is nearly full"} {
		list.want(t, 0, want)
	}
	deliveries("resolve", "left", "--as", "resend", "--yes").want(t, 0, "resolved left, pending")
	deliveries("resolve", "left", "--as", "delivered", "--yes").want(t, 0, "resolved left, delivered")
}
