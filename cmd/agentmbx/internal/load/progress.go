package load

import "time"

// Progress is a periodic status report of a run.
type Progress struct {
	Phase    string        // enrol, warm-up, load or drain
	Hosts    int           // hosts enrolled so far
	Of       int           // total hosts to enrol
	Elapsed  time.Duration // time in this phase
	Items    int64         // items accepted since the run began
	Rate     float64       // items accepted per second since the last Progress
	P99      time.Duration // push latency since the last Progress
	UnderWay int64         // items pushed and not yet acknowledged by their target
	Refused  int64         // requests and items refused since the run began
	Faults   int64
	Outage   bool // the relay is currently not responding
}

// reportProgress calls Show at each interval until the run ends.
func (r *loadRun) reportProgress() {
	if r.Show == nil {
		return
	}
	tick := time.NewTicker(r.Interval)
	defer tick.Stop()
	was, at := int64(0), r.schedule.Began
	for {
		select {
		case <-r.requestCtx.Done():
			return
		case now := <-tick.C:
			items := r.readTally().accepted
			p := Progress{
				Phase: "load", Elapsed: now.Sub(r.schedule.Measured), Items: items, Rate: float64(items-was) / max(now.Sub(at).Seconds(), 1e-9),
				P99: r.latencies.recent.Quantile(0.99), Refused: r.rejections.total(), Outage: r.outages.isOngoing(),
				Faults: r.faults.total(), Hosts: r.enrolment.hosts, Of: r.enrolment.hosts,
			}
			switch {
			case r.schedule.Sending.Err() != nil:
				p.Phase, p.Elapsed = "drain", now.Sub(r.schedule.Began)
			case now.Before(r.schedule.Measured):
				p.Phase, p.Elapsed = "warm-up", now.Sub(r.schedule.Began)
			}
			for _, t := range r.targets {
				p.UnderWay += t.backlogSize()
			}
			r.latencies.recent.reset()
			was, at = items, now
			r.Show(p)
		}
	}
}

func (t *target) backlogSize() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return int64(t.backlog)
}
