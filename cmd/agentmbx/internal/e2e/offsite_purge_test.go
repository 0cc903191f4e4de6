package e2e

//test:file bucket

import (
	"errors"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestLostVolumeKeepsPurgeAndForget(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.push()
	newClient("idle").enrol(t, r.url)
	r.Stop()
	s, err := sqlite.Open(t.Context(), sqlite.Options{Dir: r.dir, Key: r.key})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.Update(t.Context(), func(tx store.Tx) error {
		e, err := tx.Enrolment(r.alpha.Pub())
		e.Account = "acme"
		return errors.Join(err, tx.PutEnrolment(e))
	}), s.Close()); err != nil {
		t.Fatal(err)
	}
	r.serve()
	taken, _ := r.backup()
	r.run("admin", "enrolments", "forget", "idle", "--reason", "idle", "--yes").want(t, 0, "")
	purged := r.run("admin", "accounts", "purge", "acme", "--reason", "closed", "--yes")
	for _, path := range []string{taken.File, taken.Offsite} {
		if !strings.Contains(purged.out, "until you take 7 more: "+path) {
			t.Errorf("got %s%s; want it to list %s", purged.out, purged.errw, path)
		}
	}
	r.Stop() // uploads what is pending

	r.loseVolume()
	r.serve()
	r.wantKeptOut(r.alpha)
	if got := r.status().Totals; got != (store.Totals{Enrolments: 1}) {
		t.Errorf("got %+v; want only beta, without mail", got)
	}
	testkit.WaitUntil(t, "the relay has repeated the purge", func() bool {
		return decode[admin.Account](t, r.run("admin", "accounts", "show", "acme", "--json")).State == admin.AccountPurged
	})
}
