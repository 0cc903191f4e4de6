package harness

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// lockUse is what the replicas' metrics report about the write lock, since their start.
type lockUse struct {
	seconds, roundTrips, commits, calls float64
}

// measureLock calls do, and records the replicas' use of the write lock meanwhile.
//
// A busy replica takes seconds to respond, and its counters date from the start of the request. So each reading
// counts from its start, and do does not wait for the first.
func (r *fleetRun) measureLock(ctx context.Context, do func() error) error {
	if !r.replicas {
		return do()
	}
	var before lockUse
	var reading errgroup.Group
	began := time.Now()
	reading.Go(func() (err error) {
		before, err = r.readLockUse(ctx)
		return err
	})
	err := do()
	errBefore := reading.Wait()
	seconds := time.Since(began).Seconds()
	after, errAfter := r.readLockUse(ctx)
	if failure := errors.Join(errBefore, errAfter); failure != nil { // an overloaded relay may close the connection
		r.report.addNote(fmt.Sprintf("The %s phase has no figures for the lock: %v.", r.phase, failure))
		return err
	}
	if commits, held := after.commits-before.commits, after.seconds-before.seconds; held > 0 { // older releases lack the metrics
		r.record(Figure{Name: "lock held", Value: 100 * held / seconds, Unit: "%"},
			Figure{Name: "lock held for a commit", Value: 1000 * held / commits, Unit: "ms"},
			Figure{Name: "locked round trips for a commit", Value: (after.roundTrips - before.roundTrips) / commits},
			Figure{Name: "requests in a commit", Value: (after.calls - before.calls) / commits})
	}
	return err
}

// readLockUse reads the metrics of all replicas concurrently, and returns their sum.
func (r *fleetRun) readLockUse(ctx context.Context) (sum lockUse, err error) {
	addresses := *r.addresses.Load()
	uses := make([]lockUse, len(addresses))
	var g errgroup.Group
	for i, address := range addresses {
		use := &uses[i]
		g.Go(func() error {
			if err := addMetrics(ctx, "http://"+address+"/metrics", map[string]*float64{
				"agentmbx_write_lock_held_seconds_total": &use.seconds, "agentmbx_write_lock_round_trips_total": &use.roundTrips,
				"agentmbx_commit_calls_count": &use.commits, "agentmbx_commit_calls_sum": &use.calls,
			}); err != nil {
				return fmt.Errorf("read the metrics of %s: %w", address, err)
			}
			return nil
		})
	}
	err = g.Wait()
	for _, use := range uses {
		sum.seconds += use.seconds
		sum.roundTrips += use.roundTrips
		sum.commits += use.commits
		sum.calls += use.calls
	}
	return sum, err
}

// addMetrics adds the value of each named metric at url to its sum.
func addMetrics(ctx context.Context, url string, sums map[string]*float64) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	request.Close = true // the relay closes idle connections when it needs their memory
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	lines := bufio.NewScanner(response.Body)
	for lines.Scan() {
		name, text, _ := strings.Cut(lines.Text(), " ")
		if sum := sums[name]; sum != nil {
			value, err := strconv.ParseFloat(text, 64)
			if err != nil {
				return err
			}
			*sum += value
		}
	}
	return lines.Err()
}
