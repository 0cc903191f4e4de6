package embedded_test

import (
	"context"
	"database/sql"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// nameIsAccount is an authority that gives each host an account of its name.
type nameIsAccount struct{}

func (nameIsAccount) Authorize(_ context.Context, a relay.Applicant) (relay.Grant, error) {
	return relay.Grant{OK: true, By: "test", Account: a.Name}, nil
}

func TestPurgeTombstonesAndForgetDoesNot(t *testing.T) {
	t.Parallel()
	r := newRig(t, withEvidence, func(o *relay.Options) { o.Authority = nameIsAccount{} })
	path := filepath.Join(t.TempDir(), "projected.db")
	p := embedded.NewProjector(embedded.Options{Store: r.Store, Open: func(ctx context.Context) (evidence.Sink, error) { return sink.OpenSQLite(ctx, path) }})
	by := relay.Action{Actor: "test"}
	sender, purged, expired := r.Enrol("sender"), r.Enrol("purged"), r.Enrol("forgotten")
	r.push(sender, mail(sender, purged, "projected"))
	testkit.Must(p.Pass(t.Context()))
	r.push(sender, mail(sender, purged, "pending"), mail(sender, expired, "pending"))
	testkit.NoError(t, r.Relay.AckV1(t.Context(), relaytest.Caller(expired), 1e18))
	testkit.Must(r.Relay.ForgetHosts(t.Context(), []wire.PublicKey{expired.Pub()}, time.Time{}, by))
	testkit.Must(r.Relay.StartPurge(t.Context(), "purged", by))
	testkit.Must(r.Relay.ContinuePurge(t.Context(), "purged"))
	if detail, err := p.Pass(t.Context()); err != nil || strings.Contains(detail, "poison") {
		t.Errorf("got %q, %v; want no poison", detail, err)
	}
	testkit.NoError(t, p.Close())

	db, err := sql.Open("sqlite", "file:"+path+"?mode=ro")
	testkit.NoError(t, err)
	defer db.Close()
	for key, want := range map[wire.PublicKey]int{purged.Pub(): 0, expired.Pub(): 2} {
		var got int
		testkit.NoError(t, db.QueryRow("SELECT count(*) FROM projected WHERE resource_id = ?", key.String()).Scan(&got))
		if got != want {
			t.Errorf("got %d projected events; want %d", got, want)
		}
	}
	testkit.NoError(t, r.Store.View(t.Context(), func(v store.Reader) error {
		counts, err := v.EvidenceCounts()
		if n := counts.ByState[store.EvidencePoison] + counts.ByState[store.EvidencePending]; n > 0 {
			t.Errorf("got %d events left; want none", n)
		}
		return err
	}))
}
