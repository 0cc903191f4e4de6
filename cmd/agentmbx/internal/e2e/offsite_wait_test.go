package e2e

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// wantBucketWarnings runs an admin action, which must succeed with that many warnings: 0 or 1.
func (r *bucketRelay) wantBucketWarnings(want int, action string, env ...string) {
	r.t.Helper()
	got := r.runWith(env, strings.Fields("admin "+action+" --reason test --json")...)
	got.want(r.t, 0, "")
	const warning = "a lost volume would undo"
	field, _ := decode[map[string]any](r.t, got)["offsite_warning"].(string)
	if strings.Count(field, warning) != want || strings.Count(got.errw, warning) != want || strings.Contains(got.errw, "cannot upload") {
		r.t.Errorf("%s: got\n%s%s\nwant %d warnings in each stream", action, got.out, got.errw, want)
	}
}

//test:realclock
func TestRevokeWaitsForTheBucket(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	r.wantBucketWarnings(0, "hosts revoke alpha --yes")
	r.loseVolume()
	r.serve()
	r.wantKeptOut(r.alpha)

	r.bucket.SetFault(func(_ http.ResponseWriter, q *http.Request, _ http.Handler) {
		_, _ = io.Copy(io.Discard, q.Body) // only then does the server notice a closed connection
		<-q.Context().Done()
	})
	r.wantBucketWarnings(1, "hosts block beta --yes")
	r.wantKeptOut(r.beta)
	r.wantBucketWarnings(0, "hosts revoke beta --dry-run")
	r.wantBucketWarnings(0, "hosts unblock beta --yes")
	r.Kill()
	r.wantBucketWarnings(1, "hosts revoke beta --yes")
}

//test:realclock
func TestEveryRemovalOfAccessWarnsOfTheBucket(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.push()
	r.run("admin", "tokens", "create", "oncall", "--yes").want(t, 0, "")
	r.run("admin", "invites", "create", "--yes").want(t, 0, "")
	invite := decode[struct{ Items []relay.Invite }](t, r.run("admin", "invites", "list", "--json")).Items[0]
	r.awaitRecord()
	r.Kill()
	r.wantBucketWarnings(1, "accounts block first --yes", "MBX_BACKUP_URL=", "MBX_RELAY_RESTORE_IF_EMPTY=")
	r.wantBucketWarnings(0, "accounts block second --yes")
	testkit.Equal(t, "the lag", decode[admin.Overview](t, r.run("admin", "overview", "--json")).Offsite.Lag, 0)

	r.bucket.SetFault(reject)
	for _, action := range []string{
		"items hold --sender alpha", "quarantine discard --sender alpha", "hosts forget beta", "hosts block alpha",
		"hosts revoke alpha --stolen", "hosts reject " + newClient("gamma").Pub().String(), "deny add --client-id acme",
		"accounts block acme", "accounts purge acme", "tokens revoke oncall", "invites revoke " + invite.ID,
	} {
		r.wantBucketWarnings(1, action+" --yes")
	}
}
