package service

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// The average bytes of a row, with its indexes and the unused parts of their pages.
const (
	sqliteDedupBytes   = 230
	postgresDedupBytes = 400
	exportedDedupBytes = 345 // in a backup of PostgreSQL, which indexes every row
	queuedItemBytes    = 350 // apart from the item's own bytes
)

const (
	day = 24 * time.Hour
	// trafficWindow is how much traffic a forecast averages. It covers a weekend.
	trafficWindow = 7 * day
	// burstHours is how many of the busiest hours count only as much as the next one. It is less
	// than the days of trafficWindow, so that a daily peak counts in full.
	burstHours = 6
	// forecastNotice is how long before a volume is too small the relay warns.
	forecastNotice = 7 * day
)

// storeSize is the size of a store at one time.
type storeSize struct {
	store, dedupRows int64
	backup           int64 // before any compression
}

// growth is how a store develops at the present traffic.
type growth struct {
	itemsPerDay int64
	now         int64     // bytes in use
	soon, final storeSize // after forecastNotice, and once as much is pruned as arrives
}

// growthCache holds the growth for an hour, because it comes from hundreds of hourly rollups.
type growthCache struct {
	mu    sync.Mutex
	key   growthKey
	value *growth
}

type growthKey struct {
	hour    int64
	horizon time.Duration
	epoch   string
}

// readGrowth returns nil until the relay has a day of history.
func (s *survey) readGrowth(ctx context.Context) (*growth, error) {
	l, cache := s.l, &s.l.growth
	hour, horizon := l.now().Truncate(time.Hour), l.o.Relay.DedupHorizon()
	key := growthKey{hour.Unix(), horizon, s.Epoch}
	cache.mu.Lock()
	value, current := cache.value, cache.key == key
	cache.mu.Unlock()
	if current {
		return value, nil
	}
	var hours []store.Rollup
	if err := l.o.Store.View(ctx, func(r store.Reader) (err error) {
		hours, err = r.Rollups(time.Hour, hour.Add(-horizon), hour.Add(time.Hour))
		return err
	}); err != nil {
		return nil, fmt.Errorf("read the history of the traffic: %w", err)
	}
	hours = slices.DeleteFunc(hours, func(h store.Rollup) bool { return s.inherited.includes(h.At) })
	value = projectGrowth(s.Status, hours, hour, horizon, time.Duration(l.o.Relay.Limits().RetentionDays)*day)
	cache.mu.Lock()
	defer cache.mu.Unlock()
	cache.key, cache.value = key, value
	return value, nil
}

// projectGrowth adds the rows that are still to come to the store's measured size. Its constants
// therefore matter less as the store nears its final size. hours has the rollups within the horizon.
func projectGrowth(st admin.Status, hours []store.Rollup, now time.Time, horizon, retention time.Duration) *growth {
	if len(hours) == 0 || now.Sub(hours[0].At) < day {
		return nil
	}
	from := now.Add(-min(now.Sub(hours[0].At).Truncate(day), trafficWindow))
	accepted := dailyRate(hours, from, now, func(h store.Rollup) int64 { return h.Accepted })
	uncollected := dailyRate(hours, from, now, func(h store.Rollup) int64 { return h.Accepted - h.Acked })

	// The history may be shorter than the horizon and the store's life.
	rows := scaleDaily(accepted, hours[0].At.Sub(slices.MaxFunc([]time.Time{st.CreatedAt, now.Add(-horizon)}, time.Time.Compare)))
	for _, h := range hours {
		rows += h.Accepted
	}
	itemBytes := st.Totals.Bytes/max(st.Totals.Items, 1) + queuedItemBytes
	g := &growth{itemsPerDay: accepted, now: st.Store.Data - st.Store.Reusable}
	sizeWith := func(dedupRows, items int64) storeSize {
		items = max(items, st.Totals.Items)
		rowBytes := int64(sqliteDedupBytes)
		if st.Backend == admin.BackendPostgreSQL {
			rowBytes = postgresDedupBytes
		}
		added := (dedupRows-rows)*rowBytes + (items-st.Totals.Items)*itemBytes
		size := max(g.now+added, dedupRows*rowBytes+items*itemBytes) // a restore may have dropped rows that the history counts
		if st.Backend == admin.BackendPostgreSQL {                   // its backups are SQLite files
			return storeSize{size, dedupRows, dedupRows*exportedDedupBytes + items*itemBytes}
		}
		return storeSize{size, dedupRows, size}
	}
	finalRows, finalItems := scaleDaily(accepted, horizon), scaleDaily(uncollected, retention)
	g.final = sizeWith(finalRows, finalItems)
	g.soon = sizeWith(min(finalRows, rows+scaleDaily(accepted, forecastNotice)), min(finalItems, st.Totals.Items+scaleDaily(uncollected, forecastNotice)))
	return g
}

// dailyRate averages a count over whole days, without its bursts.
func dailyRate(hours []store.Rollup, from, to time.Time, count func(store.Rollup) int64) (rate int64) {
	counts := make([]int64, to.Sub(from)/time.Hour) // an hour without a rollup had no traffic
	for _, h := range hours {
		if !h.At.Before(from) && h.At.Before(to) {
			counts[h.At.Sub(from)/time.Hour] += count(h)
		}
	}
	slices.Sort(counts)
	ceiling := counts[len(counts)-1-burstHours]
	for _, n := range counts {
		rate += min(n, ceiling)
	}
	return max(rate, 0) / int64(to.Sub(from)/day)
}

// scaleDaily returns the count that a daily rate adds up to in d, or 0 if d is negative.
func scaleDaily(rate int64, d time.Duration) int64 { return rate * int64(max(d, 0)/time.Hour) / 24 }

// checkForecast sets the forecast, and finds the volumes that will be too small for it.
func (s *survey) checkForecast(ctx context.Context) error {
	if !s.thorough {
		return nil
	}
	g, err := s.readGrowth(ctx)
	if g == nil {
		return err
	}
	f := &admin.Forecast{ItemsPerDay: g.itemsPerDay, Store: g.final.store, Backup: s.backupSizes(g.final).Stored}
	if policy := s.l.backups.Policy(); policy.Backup.Spec != "" {
		f.Backups = policy.MostKept
	}
	s.Forecast = f
	if s.folder.Space == nil || !s.l.serving.Load() { // a command may have other disks and settings than the relay
		s.unsettled = append(s.unsettled, health.StoreWillNotFit, health.BackupsWillNotFit)
		return nil
	}
	f.Volumes = s.planVolumes(g.final, f.Backups)
	// A store that has stopped growing is left to the conditions that measure it.
	growing := g.final.store > g.now+g.now/100
	for i, soon := range s.planVolumes(g.soon, f.Backups) {
		c := willNotFit(f, f.Volumes[i])
		// The margin and the notice apply only to the start, so that the condition does not flap.
		begins := growing && soon.Minimum > soon.Available+soon.Available/20
		if begins || s.l.monitor.Has(c.Kind) || s.ledger.IsOpen(c) {
			if soon.Name == admin.VolumeStore || s.folder.Space.Folder.HasStore {
				c = c.WithNote(s.l.backups.ReplacedNote())
			}
			s.add(c)
		}
	}
	return nil
}

// backupSizes returns the sizes of a backup of a store of the given size.
func (s *survey) backupSizes(size storeSize) backup.Sizes {
	var newest backup.Manifest
	if s.Backup != nil {
		newest = s.Backup.Receipt
	}
	return s.l.o.Backups.ExpectedSizes(size.backup, size.dedupRows, newest)
}

// planVolumes returns what each volume needs for a store of the given size and keep backups.
func (s *survey) planVolumes(size storeSize, keep int) (list []admin.VolumeForecast) {
	disk, folder := s.folder.Space.Store, s.folder.Space.Folder
	backups := admin.VolumeForecast{Name: admin.VolumeBackups, Available: folder.Free + folder.Backups, Size: folder.Size}
	sizes := s.backupSizes(size)
	backups.Needed, backups.Minimum = folder.SpaceFor(keep, sizes)
	if s.l.o.Offsite == nil {
		backups.Minimum = backups.Needed
	}
	if disk.Disk > 0 {
		v := admin.VolumeForecast{Name: admin.VolumeStore, Needed: size.store, Minimum: size.store, Available: disk.Free + disk.Data, Size: disk.Disk}
		if keep > 0 {
			device := backup.Device{Size: disk.Disk, HasStore: folder.HasStore}
			v.ForUndo = size.store + device.SpaceForUndo(keep, sizes, s.l.o.Offsite != nil)
		}
		switch {
		case keep == 0:
			addToForecast(&v, store.LeastFree(disk.Disk), store.LeastFree(disk.Disk))
		case folder.HasStore:
			addToForecast(&v, backups.Needed, backups.Minimum)
			v.Available += folder.Backups
			return []admin.VolumeForecast{v}
		default:
			addToForecast(&v, backup.DrillSpace(size.backup, disk.Disk), backup.DrillSpace(size.backup, disk.Disk))
		}
		list = append(list, v)
	}
	if keep > 0 {
		list = append(list, backups)
	}
	return list
}

func addToForecast(v *admin.VolumeForecast, needed, minimum int64) {
	v.Needed, v.Minimum = v.Needed+needed, v.Minimum+minimum
}

// willNotFit returns the condition of a volume, which is absent if the forecast fits. The size that
// it advises includes the volume's other files, and a tenth to spare or the space for an undo.
func willNotFit(f *admin.Forecast, v admin.VolumeForecast) health.Condition {
	kind := health.StoreWillNotFit
	if v.Name == admin.VolumeBackups {
		kind = health.BackupsWillNotFit
	}
	if v.Fits() {
		return kind.If(false)
	}
	advised := max(v.Size-v.Available, 0) + max(v.Minimum+v.Minimum/10, v.ForUndo)
	return kind.Because("", fmt.Sprintf("at %s items a day, it needs a size of %s, but has %s",
		humanize.Comma(f.ItemsPerDay), display.Size(advised), display.Size(max(v.Size, v.Available))))
}
