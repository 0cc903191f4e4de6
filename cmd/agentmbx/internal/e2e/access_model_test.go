package e2e

//test:file raceprogram

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// quickSeeds need no PostgreSQL.
var quickSeeds = []int{35, 37, 45, 85, 102}

// The quick seeds must reach these situations between them.
const (
	revokedByFormerKey   = "a host is revoked by a former key"
	authorityRemembered  = "a private relay starts without its authority setting"
	revocationMerged     = "only the bucket has a revocation after a rollback"
	revocationPassedOver = "a recovery passes over the machine that has a revocation"
	rotatedSecond        = "a home rotates its key after another copy has"
	hostInviteEnded      = "a stolen host's open invite is revoked"
	grandchildEnded      = "a token that descends from a revoked one through another is revoked"
	tokenInviteEnded     = "an invite of a revoked token or its descendants is revoked"
	callerKept           = "a token revokes one from which it descends, and stays"
	shortTokenLimited    = "a short-lived token tries to create a longer one"
	changedDuringPlan    = "access changes between the plan of a restore and the restart"
	rekeyedAtStart       = "a start replaces the relay key"
	rekeyRefused         = "a rekey is refused while the bucket fails"
	nameFreedByLeaving   = "a new host takes the name of one that has left"
	leaveReplayed        = "a request to leave is replayed after its host has returned"
	lostHostReplaced     = "a new host replaces one that the issuer has denied"
	accountFlooded       = "a host floods another account"
	jobSwept             = "the sweep ends a job's enrolment"
	jobInviteEnded       = "a stolen job's invite is revoked"
	jobReturned          = "a job enrols again after a recovery"
)

// The seeds that use PostgreSQL must reach this situation.
const databaseEmptied = "a replica has a backup of an emptied database"

// TestAccessModel runs random sequences of host requests, admin actions and recoveries on a real
// relay. After each step, it checks through requests that:
//
//   - a revoked host can neither enrol, rotate, push nor pull, under any of its keys;
//   - a private relay admits only the hosts that the operator let in;
//   - a revoked admin token is refused, and every other one has exactly its access;
//   - the revocation of a token ends its descendants and their invites, except the caller's, and no others;
//   - a short-lived token creates none that outlives it;
//   - the revocation of a stolen host ends the open invites that admitted it, and no others;
//   - held and discarded mail is not delivered;
//   - admitted hosts work, and their other mail is delivered;
//   - a restore over the store keeps the queued mail, even if its sender stays away;
//   - a request to leave lifts no restriction, and its replay ends no enrolment;
//   - a host that took the name of a lost or departed one keeps it;
//   - whatever the hosts of an unpaired account do, mail between another account's hosts is accepted;
//   - a home reports that another copy of it has rotated its key;
//   - a job is not served after its deadline, which neither a renewal, a new name nor a rotation evades;
//   - a job is never approved, and the sweep ends it as a departure;
//   - on a private relay, a job needs an open invite for jobs, which admits no other host.
//
// A relay may lack what the bucket or a replica's backups show only while it reports that it is unhealthy.
//
// Every fourth seed also uses PostgreSQL, which takes much longer. MBX_MODEL_SEEDS sets the number
// of seeds, and MBX_MODEL_SEED lists seeds to run, separated by commas.
//
//test:gate
func TestAccessModel(t *testing.T) {
	t.Parallel()
	if os.Getenv("MBX_MODEL_SEED") == "" {
		t.Run("alone", tryEachRestrictionAlone)
		t.Run("during a plan", tryEachRestrictionDuringAPlan)
	}
	if seeds := seedsFromEnvironment(t); seeds != nil {
		runSeeds(t, seeds)
		return
	}
	wantReached(t, runSeeds(t, quickSeeds), revokedByFormerKey, authorityRemembered, revocationMerged, revocationPassedOver, rotatedSecond, hostInviteEnded,
		changedDuringPlan, rekeyedAtStart, nameFreedByLeaving, leaveReplayed, lostHostReplaced, accountFlooded, grandchildEnded, tokenInviteEnded,
		callerKept, shortTokenLimited, jobSwept, jobInviteEnded, jobReturned, rekeyRefused)
}

func wantReached(t *testing.T, reached []string, situations ...string) {
	for _, situation := range situations {
		if !t.Failed() && !slices.Contains(reached, situation) {
			t.Errorf("no seed reaches the situation %q: choose seeds that log it with -v", situation)
		}
	}
}

func seedsFromEnvironment(t *testing.T) (seeds []int) {
	number := func(text string) int {
		n, err := strconv.Atoi(text)
		if err != nil || n < 0 {
			t.Fatalf("MBX_MODEL_SEED and MBX_MODEL_SEEDS take whole numbers, not %q", text)
		}
		return n
	}
	if list := os.Getenv("MBX_MODEL_SEED"); list != "" {
		for text := range strings.SplitSeq(list, ",") {
			seeds = append(seeds, number(text))
		}
		return seeds
	}
	for i := range number(cmp.Or(os.Getenv("MBX_MODEL_SEEDS"), "0")) {
		seeds = append(seeds, i+1)
	}
	return seeds
}

// runSeeds runs each seed as a subtest and returns the situations that they reached.
func runSeeds(t *testing.T, seeds []int) (reached []string) {
	return runSeedsWith(t, "TestAccessModel", seeds, (*scenario).run)
}

// runSeedsWith is runSeeds for any kind of scenario. test names the test that repeats a seed.
func runSeedsWith(t *testing.T, test string, seeds []int, run func(*scenario)) (reached []string) {
	testkit.Program(t) // if the test is skipped, start no server
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(10) // more than the processors, because a replica waits for a second when it stops
	for _, seed := range seeds {
		group.Go(func() error {
			t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
				s := newScenario(t, seed)
				defer t.Logf("repeat with: MBX_MODEL_SEED=%d .ci/test --in-memory -run '^%s$' ./cmd/agentmbx/internal/e2e", s.seed, test)
				defer s.printSteps()
				run(s)
				mu.Lock()
				defer mu.Unlock()
				reached = append(reached, s.reached...)
			})
			return nil
		})
	}
	_ = group.Wait() // the subtests report their own failures
	return reached
}

// scenario is the run of one seed.
type scenario struct {
	t       *testing.T
	seed    int
	rand    *rand.Rand
	events  []string
	reached []string

	model *accessModel
	relay *modelRelay

	private   string // the authority that closes this relay: approval or jwks
	authority string // the operator's setting, which a start may lack; "" is the default
	issuerKey jwkstest.Key

	hosts     []*modelHost
	recipient *modelHost // receives all mail, and is never refused on purpose
	stranger  *modelHost // is never let in
	invites   []*modelInvite
	mail      []*modelMail
	preserved []*modelMail // queued before this step's restore
	backups   []storeCopy
	snapshots []storeCopy

	folderBackup    storeCopy // the newest backup in the relay's folder, if the model knows it
	emptiedDatabase bool      // once is enough, because it takes the longest
	startedEmpty    bool      // a store was created after the first

	retired       []*modelRelay // machines that the relay has left
	retiredBooted bool          // one has run, and no recovery has been reviewed since
	recordsLost   bool          // the bucket has lost its revocation records, and the operator has not decided yet
	bucketInDoubt bool          // either has ever happened

	leaves     []*recordedLeave
	bystanders *bystanders // nil until a host floods them

	homes []*modelHome
	proxy *homeProxy

	tokens         []*modelToken
	tokenInvites   []tokenInvite
	tokensWereLost bool       // the store has lacked a token or its revocation
	tokenRand      *rand.Rand // tokens change beside the steps, without affecting their choice

	jobs       []*modelJob
	jobInvites []*modelInvite
	jobRand    *rand.Rand // like tokenRand
}

func newScenario(t *testing.T, seed int) *scenario {
	stream := func(n uint64) *rand.Rand { return rand.New(rand.NewPCG(uint64(seed), n)) }
	return &scenario{t: t, seed: seed, rand: stream(0), tokenRand: stream(1), jobRand: stream(2), model: newAccessModel()}
}

func (s *scenario) run() {
	s.setUp()
	for i := range 15 + s.rand.IntN(6) {
		s.events = append(s.events, fmt.Sprint("step ", i+1))
		s.changeTokens()
		s.changeJobs()
		for !s.randomStep()(s) { // a step does nothing and returns false if it does not apply
		}
		s.check()
	}
}

// setUp starts the relay with a few hosts, and takes a backup or a snapshot to go back to. Some
// relays also move, and their retired machine boots.
func (s *scenario) setUp() {
	s.relay = newModelRelay(s.t, s.seed%4 == 0, s.chance(70))
	s.relay.onPostgres = s.relay.database != nil && s.chance(75)
	s.prepare(s.pick([]string{approvalAuthority, approvalAuthority, accountAuthority}))
	if s.chance(70) {
		s.authority = s.private
	}
	s.start(s.allSettings())
	s.check()
	for range 2 {
		s.addHost()
		s.changeTokens()
	}
	s.changeJobs()
	s.check()
	s.pick([]func() bool{s.backUp, s.restart, s.restart})()
	s.check()
	if s.relay.bucket != nil && s.chance(30) && s.moveMachine() {
		s.check()
		s.bootRetired()
		s.check()
	}
}

// prepare creates the issuer that the private authority may need, and the hosts of every scenario.
func (s *scenario) prepare(private string) {
	s.private, s.relay.compress = private, s.seed%2 == 0
	if s.private == accountAuthority {
		s.issuerKey = jwkstest.NewKey("EdDSA", "key")
		s.relay.issuer = jwkstest.NewIssuer(s.t, s.issuerKey).URL
	}
	s.stranger = newModelHost("stranger", "")
	s.recipient = newModelHost("recipient", s.accountOr("office"))
	s.hosts = []*modelHost{s.recipient}
}

func (s *scenario) logf(format string, args ...any) {
	s.events = append(s.events, "    "+fmt.Sprintf(format, args...))
}

func (s *scenario) reach(situation string) {
	s.logf("(%s)", situation)
	s.reached = append(s.reached, situation)
}

func (s *scenario) printSteps() {
	s.t.Logf("seed %d:\n%s", s.seed, strings.Join(s.events, "\n"))
	if s.t.Failed() && s.relay != nil && s.relay.process != nil {
		s.t.Logf("the log of the last relay:\n%s", s.relay.Output)
	}
}

func (s *scenario) chance(percent int) bool { return s.rand.IntN(100) < percent }

// pick returns a random element of list, or the zero value if it is empty.
func (s *scenario) pick[T any](list []T) (element T) {
	if len(list) > 0 {
		element = list[s.rand.IntN(len(list))]
	}
	return element
}

func matching[T any](list []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), func(element T) bool { return !keep(element) })
}
