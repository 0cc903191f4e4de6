package server_test

//test:file core

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

//test:slow
func TestDatabaseOutage(t *testing.T) {
	t.Parallel()
	database := postgrestest.Start(t)
	name, url, err := database.OwnedDatabase(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	r := newReplicaRig(t)
	r.ChallengeLife = time.Hour // one challenge must outlast the whole test
	r.startOn(pgtest.Open(t, postgres.Options{URL: url, Key: r.Key.Public()}))
	alpha, beta, gamma := r.enrol("alpha"), r.enrol("beta"), wiretest.NewHost("gamma")
	r.mustPush(alpha, mail(alpha, beta)) // alpha is now in the caller cache
	enrolment := enrolBody(gamma, r.challenge(gamma))
	ready := func(status int) {
		t.Helper()
		testkit.WaitUntil(t, "readyz changes", func() bool {
			// A slow read also gives 503, perhaps before the store has noticed the change.
			return r.call(nil, "GET", "/readyz", nil).status == status && (status == 200 || r.Relay.StoreProblem() != nil)
		})
	}
	retryable := func(from *wiretest.Host, method, target string, body any) {
		t.Helper()
		p := r.call(from, method, target, body).wantStatus(503, "STORE_UNAVAILABLE")
		testkit.Equal(t, p.what+": Retry-After", p.header.Get("Retry-After"), "2")
		testkit.Equal(t, p.what+" names the database", strings.Contains(string(p.body), name), false)
	}
	writesFail := func() {
		t.Helper()
		retryable(nil, "POST", "/v1/relay/challenge", m{"host": gamma.Name, "pubkey": gamma.Pub()})
		retryable(nil, "POST", "/v1/relay/enrol", enrolment)
		retryable(nil, "POST", "/v2/relay/rotate", m{"rotation": json.RawMessage(wire.MakeRotation(beta.Key, gamma.Key, beta.Name, gamma.Enc.Public(), r.Clock.Now()))})
		retryable(alpha, "POST", "/v2/relay/items", m{"items": []m{mail(alpha, beta)}})
		retryable(beta, "POST", "/v1/relay/ack", m{"cursor": 0})
		ready(503)
		testkit.Equal(t, "readyz gives a reason", strings.Contains(string(r.call(nil, "GET", "/readyz", nil).body), "database"), true)
		r.call(nil, "GET", "/healthz", nil).wantStatus(200)
	}

	database.Stop(t)
	ready(503)
	writesFail()
	retryable(nil, "GET", "/v2/relay/info", nil)
	for _, target := range []string{"/v2/relay/info", "/v2/relay/items?after=0&wait=5", "/v1/relay/messages?after=0", "/v2/relay/enc-key?host=beta"} {
		retryable(alpha, "GET", target, nil)
	}
	testkit.Equal(t, "log lines above debug", len(r.logs.find(nil))-len(r.logs.find(map[string]string{"level": "DEBUG"})), 1)
	r.Clock.Advance(3 * relay.HeartbeatInterval)
	testkit.Equal(t, "the heartbeat fails", r.Relay.WriteHeartbeat(t.Context()) != nil, true)
	database.Resume(t)
	ready(200) // without another heartbeat
	r.mustPush(alpha, mail(alpha, beta))

	database.Set(t, "default_transaction_read_only", "on")
	ready(503)
	writesFail()
	database.Set(t, "default_transaction_read_only", "off")
	ready(200)
	r.call(nil, "POST", "/v1/relay/enrol", enrolment).wantStatus(200)
}
