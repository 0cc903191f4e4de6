package service_test

import (
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// malformedValues fit none of the rows that are read strictly. The table accepts only valid JSON.
var malformedValues = []string{`null`, `{}`, `[]`, `""`, `0`, `{"other":true}`, `{"created":1,"count":-1,"evidence":[]}`}

func onBothStores(t *testing.T, test func(*testing.T, admintest.Options)) {
	t.Run("sqlite", func(t *testing.T) { test(t, admintest.Options{}) })
	t.Run("postgres", func(t *testing.T) {
		key := admintest.NewKey()
		test(t, admintest.Options{Key: key, Store: pgtest.Open(t, postgres.Options{URL: pgtest.URL(t), Key: key.Public()})})
	})
}

func (r *rig) setState(name, value string) {
	testkit.NoError(r.T, r.Store.Update(r.T.Context(), func(tx store.Tx) error { return tx.SetState(name, []byte(value)) }))
}

func (r *rig) hasProblem(text string) bool {
	status := testkit.Must(r.Status(r.T.Context()))
	return slices.ContainsFunc(status.Problems, func(problem string) bool { return strings.Contains(problem, text) })
}

func (r *rig) admitsHosts() bool {
	err := r.Enrol(wiretest.NewHost("visitor"), "visitor")
	if refusal, ok := errors.AsType[*relay.Error](err); ok && refusal.Code == "BUSY" {
		return false
	}
	testkit.NoError(r.T, err)
	return true
}

//test:slow
func TestMalformedOriginRefusesHostsUntilAcknowledged(t *testing.T) {
	t.Parallel()
	onBothStores(t, func(t *testing.T, o admintest.Options) {
		for _, value := range malformedValues {
			t.Run(value, func(t *testing.T) {
				r := &rig{Rig: admintest.New(t, o)}
				r.setState(state.StoreOrigin, value)
				testkit.WaitUntil(t, "the relay starts", func() bool { return r.Started(t.Context()) == nil })
				testkit.Equal(t, "admits hosts", r.admitsHosts(), false)
				testkit.Equal(t, "reported", r.hasProblem("store-origin is malformed"), true)

				_, err := r.Acknowledge(t.Context(), admin.AcknowledgeAction{Action: admin.Action{Actor: "ann"}, ID: "store-replaced"})
				testkit.NoError(t, err)
				testkit.Equal(t, "admits hosts afterwards", r.admitsHosts(), true)
				testkit.Equal(t, "reported afterwards", r.hasProblem("malformed"), false)
			})
		}
	})
}

//test:slow
func TestMergeMarkRefusesHostsUntilTheBucketIsRead(t *testing.T) {
	t.Parallel()
	reasons := map[string]string{`"the bucket has a record that it has not seen"`: "has not seen"}
	for _, value := range malformedValues {
		reasons[value] = "awaiting-merge is malformed"
	}
	onBothStores(t, func(t *testing.T, o admintest.Options) {
		bucket := admintest.StartBucket(t)
		o.Clock, o.Admin = testkit.NewClock(time.Now()), append(o.Admin, bucket.Use)
		o.Relay = func(o *relay.Options) { o.RequireMerge = true }
		r := &rig{Rig: admintest.New(t, o)}
		stopped := relay.Detached(relay.Options{Store: r.Store, Key: r.Key, Limits: relay.DefaultLimits(), Now: r.Now})
		start := func() {
			testkit.NoError(t, service.MergeBucket(t.Context(), service.MergeOptions{Relay: stopped, Store: r.Store, Dir: r.Dir, Key: r.Key,
				Log: slog.New(slog.DiscardHandler), Bucket: bucket.Folder(r.Key.Public())}))
			r.Relay = r.NewRelay(o.Relay)
		}
		for value, reason := range reasons {
			bucket.SetFault(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
				s3test.Fail(w, http.StatusForbidden, "AccessDenied")
			})
			r.setState("awaiting-merge", value)
			start()
			testkit.Equal(t, "admits hosts with "+value, r.admitsHosts(), false)
			testkit.Must(stopped.RotateEpoch(t.Context(), "ann", "a test"))
			start()
			testkit.Equal(t, "admits hosts in a new epoch with "+value, r.admitsHosts(), false)
			testkit.Must(r.Status(t.Context())) // starts the time that a merge may take
			r.Clock.Advance(11 * time.Second)
			testkit.Equal(t, "reports "+value, r.hasProblem(reason), true)

			bucket.SetFault(nil)
			start()
			testkit.Equal(t, "admits hosts afterwards", r.admitsHosts(), true)
			testkit.Equal(t, "reported afterwards", r.hasProblem(reason), false)
		}
	})
}

//test:slow
func TestMalformedAccessChangeIsUploaded(t *testing.T) {
	t.Parallel()
	onBothStores(t, func(t *testing.T, o admintest.Options) {
		o.Admin = append(o.Admin, admintest.StartBucket(t).Use)
		r := &rig{Rig: admintest.New(t, o)}
		pending := func() int64 { return testkit.Must(store.View(t.Context(), r.Store, relay.PendingAccessChange)).Count }
		for _, value := range malformedValues {
			r.setState("access-change", value)
			testkit.Equal(t, "pending with "+value, pending(), 1)
		}
		testkit.NoError(t, r.FlushRevocations(t.Context()))
		testkit.Equal(t, "pending after the upload", pending(), 0)
	})
}
