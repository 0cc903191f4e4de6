package backupjobs

import (
	"net/http"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestDrillReportsTheMailThatWouldBeLost(t *testing.T) {
	r := newMailRig(t)
	taken := r.clock.Now()
	wantDrill := func(what, source string, passed bool, rpo time.Duration) {
		t.Helper()
		got := drill.Receipt{Passed: true, Source: source, TakenAt: taken, RPO: r.clock.Now().Sub(taken).Seconds()}
		testkit.NoError(t, r.drillMail(t.Context(), &got, offsite.Backup{}, drill.Options{Identities: r.Identities, Now: r.clock.Now}))
		if got.Passed != passed || got.RPO != rpo.Seconds() {
			t.Errorf("%s: got %+v; want passed %v with an RPO of %s", what, got, passed, rpo)
		}
		testkit.Equal(t, what+": the restore time includes the mail", got.RTO > 0 && got.Took >= got.RTO, source == drill.FromOffsite)
	}
	r.clock.Advance(time.Hour)
	r.send("first")
	r.settle()
	wantDrill("up to date", drill.FromOffsite, true, maxLag)
	wantDrill("up to date, without an identity", drill.FromOffsiteHash, true, maxLag)

	r.refuseMethods(http.MethodPut)
	r.send("second")
	r.settle()
	r.clock.Advance(time.Minute - mailEvery)
	wantDrill("behind", drill.FromOffsite, true, time.Minute)
	wantDrill("behind, without an identity", drill.FromOffsiteHash, true, time.Minute+mailMinAge)

	r.refuseMethods()
	r.settle()
	r.flipBit(r.segments()[0])
	wantDrill("damaged", drill.FromOffsite, false, r.clock.Now().Sub(taken)-time.Hour)
	r.settle()
	wantDrill("uploaded again", drill.FromOffsite, true, maxLag)

	r.send("third")
	r.settle()
	r.clock.Advance(time.Minute - mailEvery)
	segments := r.segments()
	r.server.Delete(segments[len(segments)-1])
	wantDrill("without the last segment", drill.FromOffsite, true, time.Minute)
	r.settle()
	r.wantRecoverable("first", "second", "third")
}
