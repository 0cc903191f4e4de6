package liveness

//test:package race

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

// process renews an entry as a replica does.
type process struct {
	Observer
	began, due, expires time.Time
}

// The database refuses writes, hangs or fails over at random, and then one process is killed.
func TestOnlyAKilledProcessCountsAsDead(t *testing.T) {
	const lease, step = 10 * time.Second, 100 * time.Millisecond
	for seed := range uint64(100) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
			var live []*process
			for range 3 {
				live = append(live, &process{Observer: Observer{LeaseTime: lease}, due: time.Now().Add(upTo(lease / 4))})
			}
			epoch := "first"
			isDead := func(p, judge *process) bool { return time.Now().After(p.expires) && judge.Steady(epoch) }
			run := func(d time.Duration, database string) {
				for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(step) {
					for _, p := range live {
						now := time.Now()
						if !now.After(p.due) {
							p.began = now
						} else if database == "up" {
							p.Record(p.began, epoch, nil)
							p.expires, p.due = now.Add(lease), now.Add(lease/4)
						} else if database == "down" {
							p.Record(p.began, "", errors.New("refused"))
							p.due = now.Add(lease / 10)
						}
						for _, judge := range live {
							if isDead(p, judge) {
								t.Fatalf("seed %d: a live process counts as dead while the database is %s", seed, database)
							}
						}
					}
				}
			}
			for i := range 20 {
				run(upTo(3*lease), []string{"down", "hung", "up"}[random.IntN(3)])
				if random.IntN(4) == 0 { // the standby lacks the latest renewals
					epoch = fmt.Sprint(i)
					for _, p := range live {
						p.expires = p.expires.Add(-upTo(2 * lease))
					}
				}
				run(upTo(2*lease), "up")
			}
			killed := live[0]
			live = live[1:]
			run(lease*8/5, "up")
			if !isDead(killed, live[0]) {
				t.Errorf("seed %d: a killed process still counts as live", seed)
			}
		})
	}
}
