package harness

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/bench/internal/fleet"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	queuedPerHost = 10
	wideFleet     = 20_000 // hosts from which the searches of items and hosts have targets
)

// search is one command of -searches.
type search struct {
	args  string  // of "agentmbx relay admin"
	finds bool    // it must list something
	limit float64 // the largest wanted ratio to 0.12.0, or 0
}

// searchTurn is what one program used and listed in one round, for each search.
type searchTurn struct {
	cpu    []time.Duration
	listed [][]string
}

// listedName matches the fingerprints and IDs in a list. Its other columns differ between releases.
var listedName = regexp.MustCompile(`\b([0-9a-f]{4}(-[0-9a-f]{4}){3}|[0-9A-Z]{26})\b`)

func (b *bench) searchesFor(queuedID string) []search {
	var wideLimit float64
	if b.fleet.hosts >= wideFleet {
		wideLimit = 0.2
	}
	return []search{
		{"trace --sender host-00003 --all", true, 0.1},
		{"trace --target host-00003 --all", true, 0},
		{"items --id " + queuedID, true, wideLimit},
		{"items --kind expired", false, 0},
		{"hosts --text nobody", false, wideLimit},
		{"hosts --text host-00003 --json", true, 0},
		{"hosts --not-seen 90d", false, 0},
		{"hosts --all", true, 0},
	}
}

// measureSearches lets the programs take turns at serving and searching one copy of the fleet's store.
func (b *bench) measureSearches(ctx context.Context) error {
	r := &fleetRun{bench: b, phase: "seed"}
	seeded, err := r.seedStore(ctx)
	if err != nil {
		return err
	}
	if err := r.installStore(ctx, seeded); err != nil {
		return err
	}
	queuedID, err := r.fillQueues(ctx)
	if err != nil {
		return fmt.Errorf("fill the queues: %w", err)
	}
	searches, programs := b.searchesFor(queuedID), []string{b.binary}
	if b.other != "" {
		programs = append(programs, b.other)
	}
	turns := make([][]searchTurn, len(programs))
	for round := range b.rounds {
		for i := range programs {
			p := (round + i) % len(programs)
			r.program = programs[p]
			turn, err := r.runSearches(ctx, searches)
			if err != nil {
				return fmt.Errorf("%s: %w", r.program, err)
			}
			turns[p] = append(turns[p], turn)
		}
	}
	b.report.addNote(fmt.Sprintf("The store has %d hosts, %s of history and %d queued items. Figures are medians of the CPU time of the command and the relay.",
		b.fleet.hosts, display.Plural(b.fleet.days, "day"), b.fleet.hosts*queuedPerHost))
	return r.recordSearches(searches, turns)
}

// fillQueues gives each host mail from the hosts before it, and returns the ID of the last item.
func (r *fleetRun) fillQueues(ctx context.Context) (lastID string, err error) {
	_, st, err := fleet.OpenStore(ctx, r.dirs[0])
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, st.Close()) }()
	var hosts []store.Enrolment
	err = st.View(ctx, func(v store.Reader) error {
		return v.SearchEnrolments(store.EnrolmentQuery{Live: true}, nil, func(e store.Enrolment) bool { hosts = append(hosts, e); return true })
	})
	if err != nil {
		return "", err
	}
	const step = 5000 // items in a transaction
	count := len(hosts) * queuedPerHost
	first := time.Now().Add(-time.Duration(count) * time.Millisecond)
	err = fleet.InsertAll(ctx, st, count, step, func(tx store.Tx, i int) error {
		from, to := hosts[i%len(hosts)], hosts[(i+1+i/len(hosts))%len(hosts)]
		at := first.Add(time.Duration(i) * time.Millisecond)
		_, _, w := r.mail.Next()
		lastID = wire.NewID(at)
		_, err := tx.Insert(store.Item{
			Target: to.Key, Sender: from.Key, SenderHost: from.Name, Kind: store.KindEnvelope, ID: lastID,
			Wire: w, Hash: wire.Hash(w), Size: int64(len(w)), AcceptedAt: at, ExpiresAt: at.Add(14 * 24 * time.Hour),
		})
		return err
	})
	return lastID, err
}

// runSearches starts r.program as the relay, runs each search with it, and stops it.
func (r *fleetRun) runSearches(ctx context.Context, searches []search) (turn searchTurn, err error) {
	if err := r.startReplicas(ctx); err != nil {
		return turn, err
	}
	if _, err := r.runSweep(ctx); err != nil { // so that the sweep at the start is not measured
		return turn, err
	}
	for _, s := range searches {
		c, out, err := measureCommand(r.newCommand(ctx, r.server.dir, strings.Fields("admin "+s.args)...), r.server)
		if err != nil {
			return turn, err
		}
		listed := listedName.FindAllString(out, -1)
		if found := len(listed) > 0; found != s.finds {
			return turn, fmt.Errorf("%s: unexpected result:\n%s", s.args, out)
		}
		turn.cpu, turn.listed = append(turn.cpu, c.cpu), append(turn.listed, listed)
	}
	return turn, r.server.terminate()
}

// recordSearches reports this build's turns, and compares them with those of -other.
func (r *fleetRun) recordSearches(searches []search, turns [][]searchTurn) error {
	for i, s := range searches {
		r.phase = "`" + s.args + "`"
		medianCPU := func(name string, rounds []searchTurn) Figure {
			return Figure{Name: name, Unit: "ms", Value: spread(r.rounds, func(n int) float64 { return 1000 * rounds[n].cpu[i].Seconds() }).Median}
		}
		r.record(medianCPU("this build", turns[0]))
		if r.other == "" {
			continue
		}
		ours, theirs := turns[0], turns[1]
		for n := range r.rounds {
			if a, b := ours[n].listed[i], theirs[n].listed[i]; !slices.Equal(a, b) {
				return fmt.Errorf("%s: the programs list different results, with %d and %d names", s.args, len(a), len(b))
			}
		}
		ratio := spread(r.rounds, func(n int) float64 { return ours[n].cpu[i].Seconds() / max(theirs[n].cpu[i], clockTick).Seconds() })
		r.record(medianCPU(filepath.Base(r.other), theirs), Figure{Name: "ratio", Value: ratio.Median, Limit: s.limit})
	}
	return nil
}
