package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// TestRoutineWorkRaisesNoProblem runs random jobs, admin actions and restarts that overlap, while
// it reads the status and /readyz without a pause. A false alarm that lasts only milliseconds
// still reaches the relay log and the operator's probes.
//
// MBX_ROUTINE_SEEDS sets the number of seeds. Every third seed uses PostgreSQL.
//
//test:realclock gate
func TestRoutineWorkRaisesNoProblem(t *testing.T) {
	t.Parallel()
	seeds, err := strconv.Atoi(cmp.Or(os.Getenv("MBX_ROUTINE_SEEDS"), "1"))
	testkit.NoError(t, err)
	for seed := 1; seed <= seeds; seed++ {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			t.Parallel()
			runRoutine(t, seed)
		})
	}
}

// routineNode is a relay whose status is watched while it serves.
type routineNode struct {
	*watchedRelay
	client       *api.Client
	stopWatching func()
}

func runRoutine(t *testing.T, seed int) {
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	first := newWatchedRelay(t)
	first.env = append(first.env, fmt.Sprint("MBX_BACKUP_KEEP=", 1+random.IntN(2)))
	relays, hasBucket := []*watchedRelay{first}, seed%2 == 1
	if hasBucket {
		first.useBucket()
	}
	if seed%3 == 0 {
		first.useDatabase()
	}
	if seed%3 == 0 && hasBucket { // replicas without a bucket are a problem
		relays = append(relays, first.peer())
	}
	var nodes []*routineNode
	for _, r := range relays {
		n := &routineNode{watchedRelay: r, client: api.At(r.dir)}
		n.start()
		defer func() { n.stopWatching() }()
		nodes = append(nodes, n)
	}
	first.alpha.enrol(t, first.url)
	first.beta.enrol(t, first.url)
	first.run("backup").want(t, 0, "") // a drill fails without one
	for range 14 {
		n, step := nodes[random.IntN(len(nodes))], routineSteps[random.IntN(len(routineSteps))]
		t.Log(time.Now().UTC().Format(time.StampMilli), n.port, step.name)
		testkit.NoError(t, step.do(n))
		if random.IntN(2) == 0 {
			n.awaitJobs()
		}
	}
	first.wantNoLoggedConditions()
}

var routineSteps = []struct {
	name string
	do   func(*routineNode) error
}{
	{"backup", func(n *routineNode) error { return n.startJob(admin.JobBackup) }},
	{"backup", func(n *routineNode) error { return n.startJob(admin.JobBackup) }},
	{"backup", func(n *routineNode) error { return n.startJob(admin.JobBackup) }},
	{"drill", func(n *routineNode) error { return n.startJob(admin.JobDrill) }},
	{"verify", func(n *routineNode) error { return n.startJob(admin.JobVerify) }},
	{"sweep", func(n *routineNode) error { return n.startJob(admin.JobSweep) }},
	{"prune", func(n *routineNode) error {
		_, err := n.client.PruneBackups(n.t.Context(), false, routineAction)
		if errors.Is(err, errkind.ErrRefused) { // another replica is taking a backup
			return nil
		}
		return err
	}},
	{"push", func(n *routineNode) error { return n.push() }},
	{"revoke", func(n *routineNode) error {
		host := newClient("stolen")
		host.enrol(n.t, n.url)
		_, err := n.client.Revoke(n.t.Context(), admin.HostAction{Action: routineAction, Key: host.Key.Public()})
		return err
	}},
	{"reload", func(n *routineNode) error { n.run("config", "reload").want(n.t, 0, ""); return nil }},
	{"restart", func(n *routineNode) error {
		n.stopWatching()
		n.Stop()
		n.start()
		return nil
	}},
}

var routineAction = admin.Action{Actor: "operator", Reason: "routine"}

func (n *routineNode) startJob(name string) error {
	_, err := n.client.StartJob(n.t.Context(), jobs.Request{Job: name, By: routineAction.Actor})
	if errors.Is(err, errkind.ErrRefused) { // it is running
		return nil
	}
	return err
}

func (n *routineNode) awaitJobs() {
	testkit.WaitUntil(n.t, "the jobs have ended", func() bool {
		states, err := n.client.Jobs(n.t.Context())
		testkit.NoError(n.t, err)
		return !slices.ContainsFunc(states, func(s jobs.State) bool { return s.Running != nil })
	})
}

// start starts the relay and its watchers.
func (n *routineNode) start() {
	n.serve()
	ctx, cancel := context.WithCancel(context.Background())
	var watchers sync.WaitGroup
	n.stopWatching = func() { cancel(); watchers.Wait() }
	for name, read := range map[string]func() ([]string, error){"status": n.statusProblems, "/readyz": n.readyProblems} {
		watchers.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
				if problems, err := read(); err != nil || len(problems) > 0 {
					n.t.Errorf("%s: %s of %s: got %q, %v; want no problem", time.Now().UTC().Format(time.StampMilli), name, n.port, problems, err)
					return
				}
			}
		})
	}
}

func (n *routineNode) statusProblems() ([]string, error) {
	status, err := n.client.Status(n.t.Context())
	return status.Problems, err
}

func (n *routineNode) readyProblems() ([]string, error) {
	status, body, err := tryGet(n.url + "/readyz")
	if err != nil {
		return nil, err
	}
	var ready struct{ Problems []string }
	if err := json.Unmarshal([]byte(body), &ready); err != nil || status != http.StatusOK {
		return ready.Problems, errors.Join(err, fmt.Errorf("status %d", status))
	}
	return ready.Problems, nil
}

// wantNoLoggedConditions checks that no condition began and no alert was sent.
func (r *watchedRelay) wantNoLoggedConditions() {
	r.t.Helper()
	for line := range strings.Lines(r.loggedConditions() + r.alerts.received()) {
		if !strings.Contains(line, "disk-low") { // the test's own disk may be low
			r.t.Errorf("got %s; want no condition and no alert", line)
		}
	}
}
