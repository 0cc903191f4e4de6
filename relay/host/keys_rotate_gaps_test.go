package host

import (
	"fmt"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A relay that ran empty knows only part of a host's chain if the host could not publish the
// rest. A restore then has a live key on one side of the gap, and retired keys on the other.
func TestRestoreWithAGapInTheChain(t *testing.T) {
	const rotations = 4
	for online := range 1 << rotations { // bit i: the host reaches the relay after rotation i
		t.Run(fmt.Sprintf("%04b", online), func(t *testing.T) {
			storetest.SkipUnlessQuick(t, online == 0b0101 || online == 0b1010)
			w := newWorld(t)
			alpha, beta := relayOnlyPair(w)
			waiting := alpha.sendByRelay(beta, "before the backup")
			first, withGap := filepath.Join(t.TempDir(), "first.db"), filepath.Join(t.TempDir(), "gap.db")
			restore := func(file string) {
				w.relay.Stop()
				w.relay.restoreFile(file)
				w.relay.Start()
			}
			w.relay.backup(first)
			w.relay.wipe()
			w.relay.on(http.MethodPost, "/v2/relay/rotations", requestLost)
			var former []wire.PublicKey
			for i := range rotations {
				former = append(former, beta.Key())
				testkit.Must(beta.RotateKey(t.Context()))
				if online>>i&1 == 1 {
					beta.tick()
				}
			}
			w.relay.intercept(nil)
			restore(first)
			w.relay.backup(withGap)
			restoreBeta := beta.snapshot()

			wantWhole := func() {
				t.Helper()
				runRounds(beta)
				testkit.Equal(t, "copies of the mail that waited at the relay", beta.copiesOf(waiting), 1)
				for i, key := range former {
					testkit.Equal(t, fmt.Sprint("former key ", i, " is live"), w.relay.live(key), false)
				}
				sent, reply := alpha.send(beta, "there"), beta.send(alpha, "back")
				runRounds(alpha, beta)
				wantConfirmedOnce(alpha, beta, waiting, sent)
				wantConfirmedOnce(beta, alpha, reply)
				testkit.Equal(t, "refused rotations", beta.queryValue[int]("SELECT count(*) FROM rotations WHERE refused <> ''"), 0)
			}
			wantWhole()
			restore(withGap) // now the merge has the missing link
			restoreBeta()
			wantWhole()
		})
	}
}
