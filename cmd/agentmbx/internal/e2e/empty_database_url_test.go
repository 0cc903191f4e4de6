package e2e

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A replica whose URL came from a missing file or a mistyped reference must not become a second relay.
func TestEmptyDatabaseURLCreatesNoStore(t *testing.T) {
	const empty, refusal = "MBX_RELAY_DATABASE_URL=", "MBX_RELAY_DATABASE_URL is empty, and there is no SQLite store"
	r := newBucketRelay(t)
	wantRefusal := func(env ...string) {
		t.Helper()
		p := start(t, r.dir, append(env, empty)...)
		testkit.WaitUntil(t, "the relay has exited or serves", func() bool { return p.Exited() || p.isServing() })
		if p.isServing() {
			t.Fatal("the relay serves")
		}
		testkit.Equal(t, "exit code", p.Wait(), 3)
		wantSubstrings(t, p.Output.String(), refusal)
		r.wantNoStore()
	}
	wantRefusal()
	check := r.runWith([]string{empty}, "config", "check")
	if check.code == 0 {
		t.Error("config check passed")
	}
	wantSubstrings(t, check.out+check.errw, refusal)

	r.serve(empty, "MBX_RELAY_INIT=true")
	r.backup()
	r.Stop()
	r.serve(empty) // an existing store is served
	r.runWith([]string{empty}, "config", "check").want(t, 0, "")
	r.loseVolume()
	wantRefusal(r.env...) // nor is the bucket restored
	r.runWith([]string{empty}, "restore", "latest").want(t, 3, refusal)
	r.wantNoStore()
}
