package budget

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const mib = 1 << 20

// Requests of random sizes grow in random steps. All must finish, within the pool's size.
func TestGeneratedClaimsFinish(t *testing.T) {
	for seed := range uint64(200) {
		synctest.Test(t, func(t *testing.T) {
			p := NewPool(1 + rand.New(rand.NewPCG(seed, 0)).Int64N(32*mib))
			var all sync.WaitGroup
			for i := range uint64(60) {
				all.Go(func() {
					random, c := rand.New(rand.NewPCG(seed, i+1)), p.Claim()
					defer c.Release()
					final, impatient := 1+random.Int64N(8*mib>>random.IntN(8)), random.IntN(5) == 0
					for size := int64(0); size < final; {
						size = min(final, size+1+random.Int64N(final))
						if impatient && !c.Grow(t.Context(), size, final, time.Second) {
							return
						}
						if !c.Grow(t.Context(), size, final, time.Hour) {
							t.Errorf("seed %d: a claim of %d bytes never reached %d", seed, final, size)
							return
						}
						p.mu.Lock()
						if p.used > p.total || p.large > p.total-p.total/8 {
							t.Errorf("seed %d: %d of %d bytes are used, %d by large claims", seed, p.used, p.total, p.large)
						}
						p.mu.Unlock()
						time.Sleep(time.Duration(random.Int64N(int64(time.Second))))
					}
				})
			}
			all.Wait()
			if p.used != 0 || p.large != 0 || len(p.waiters) != 0 {
				t.Errorf("seed %d: the pool is not empty at the end: %+v", seed, p)
			}
		})
	}
}

func TestOnlySmallClaimsPassAWaitingLargeOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(8 * mib)
		grow := func(c *Claim, size int64, timeout time.Duration) bool {
			return c.Grow(t.Context(), size, size, timeout)
		}
		first, granted := p.Claim(), make(chan bool)
		grow(&first, 4*mib, 0)
		go func() { granted <- grow(new(p.Claim()), 100*mib, time.Hour) }()
		synctest.Wait()
		if grow(new(p.Claim()), mib, time.Second) || new(p.Claim()).GrowIfAmple(1) {
			t.Error("a large or optional claim passed the waiting one")
		}
		if !grow(new(p.Claim()), Small, 0) {
			t.Error("a small claim had to wait")
		}
		first.Release()
		if !<-granted || !grow(new(p.Claim()), Small, 0) {
			t.Error("an oversized claim and small ones do not fit together")
		}
	})
}
