package service_test

import (
	"fmt"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// forecastRig is a running relay on a volume that has nothing else on it.
type forecastRig struct {
	restartableRig
	volume atomic.Int64
}

func newForecastRig(t *testing.T, volume int64, change ...func(*service.Options)) *forecastRig {
	r, clock, key := new(forecastRig), admintest.NewClock(), admintest.NewKey()
	r.volume.Store(volume)
	st := admintest.OpenSQLite(t, sqlite.Options{Key: key.Public(), Now: clock.Now,
		Free: func(string) (free, size int64, err error) { return r.volume.Load(), r.volume.Load(), nil }})
	r.start(t, admintest.Options{Clock: clock, Key: key, Store: st, Admin: change})
	return r
}

func (r *forecastRig) start(t *testing.T, o admintest.Options) {
	keepSeven := func(o *service.Options) { o.Backups.Keep, o.BackupSchedule = 7, "0 0 1 1 *" } // none becomes overdue
	o.Admin = append(append([]func(*service.Options){keepSeven}, o.Admin...), func(o *service.Options) { r.options = *o })
	r.rig = &rig{Rig: admintest.New(t, o)}
	testkit.NoError(t, r.Started(t.Context()))
}

// recordHours lets hours pass in which itemsPerHour were delivered. It stores only their statistics.
func (r *forecastRig) recordHours(hours int, itemsPerHour int64) {
	r.Update(func(tx store.Tx) error {
		for i := range hours {
			hour := store.Rollup{Step: time.Hour, At: r.Now().Truncate(time.Hour).Add(time.Duration(i) * time.Hour), Minutes: 1,
				Stats: store.Stats{Accepted: itemsPerHour, Acked: itemsPerHour}}
			if err := tx.AddRollup(hour); err != nil {
				return err
			}
		}
		return nil
	})
	r.Clock.Advance(time.Duration(hours) * time.Hour)
}

func (r *forecastRig) forecast() *admin.Forecast {
	return testkit.Must(r.Status(r.T.Context())).Forecast
}

// warning returns the text of the condition with an ID, or "".
func (r *forecastRig) warning(id string) string {
	for _, c := range testkit.Must(r.Status(r.T.Context())).Conditions {
		if c.ID == id {
			return c.Text
		}
	}
	return ""
}

// deliverMail stores an hour of messages with two receipts each. The first message stays queued.
func (r *forecastRig) deliverMail(messages int) {
	alpha, beta, absent := admintest.HostKey("alpha"), admintest.HostKey("beta"), admintest.HostKey("absent")
	r.Update(func(tx store.Tx) error {
		hour := store.Rollup{Step: time.Hour, At: r.Now(), Minutes: 1}
		for i := range 3 * messages {
			it := store.Item{Sender: alpha, Target: beta, Kind: store.KindEnvelope, ID: wire.NewID(r.Now()), Wire: make([]byte, 1500),
				AcceptedAt: r.Now().Add(time.Duration(i) * time.Second), ExpiresAt: r.Now().AddDate(0, 0, 14)}
			if i == 0 {
				it.Target = absent
			} else if i%3 > 0 {
				it.Sender, it.Target, it.Kind, it.ID = beta, alpha, store.KindReceipt, fmt.Sprintf("receipt:%s:reviewer:%d", it.ID, i%3)
			}
			it.Hash = wire.Hash(it.Wire)
			seq, err := tx.Insert(it)
			if hour.Accepted++; err == nil && i > 0 {
				_, err = tx.AckThrough(it.Target, seq)
				hour.Acked++
			}
			if err != nil {
				return err
			}
		}
		return tx.AddRollup(hour)
	})
	r.Clock.Advance(time.Hour)
}

//test:slow
func TestForecastIsCloseToTheFinalSize(t *testing.T) {
	t.Parallel()
	if testkit.RaceDetector {
		t.Skip("single goroutine, and too slow under the race detector")
	}
	r := newForecastRig(t, 1<<30)
	forecasts := map[int]*admin.Forecast{}
	for day := 1; day <= 25; day++ {
		for range 24 {
			r.deliverMail(12)
		}
		testkit.Must(r.Relay.SweepConfirmed(t.Context())) // the clock jumps
		r.MustRunJob(admin.JobCheckpoint, nil)
		forecasts[day] = r.forecast()
	}
	r.MustRunJob(admin.JobBackup, nil)
	final := testkit.Must(r.Status(t.Context()))
	for day, percent := range map[int]int64{1: 10, 7: 10, 25: 3} {
		f := forecasts[day]
		testkit.Equal(t, "items a day", f.ItemsPerDay, 24*12*3)
		for _, size := range [][2]int64{{f.Store, final.Store.Data}, {f.Backup, final.Backup.Receipt.Bytes}} {
			got, want := size[0], size[1]
			t.Logf("day %d: forecast %d bytes, final size %d", day, got, want)
			if max(got-want, want-got) > want*percent/100 {
				t.Errorf("day %d: got a forecast of %d bytes; want %d, within %d%%", day, got, want, percent)
			}
		}
	}
}

func TestForecastWarnsBeforeTheVolumeIsFull(t *testing.T) {
	t.Parallel()
	r := newForecastRig(t, 5<<30)
	r.recordHours(23, 10_000)
	if f := r.forecast(); f != nil {
		t.Errorf("on the first day: got %+v; want no forecast", f)
	}
	r.recordHours(1, 10_000)
	f := r.forecast()
	testkit.Equal(t, "fits", f.Volumes[0].Fits(), false)
	testkit.Equal(t, "weeks before", r.warning("store-will-not-fit"), "")
	r.recordHours(5*24, 10_000)
	r.monitorFor(time.Minute)
	r.wantAlerts(t, "days before", "degraded store-will-not-fit: the store's volume will soon be too small: at 240,000 items a day, it needs a size of ")

	r.volume.Store(f.Volumes[0].Needed - 50<<20)
	testkit.NoError(t, r.Stopped(t.Context()))
	r.restart(func(*service.Options) {})
	testkit.Contains(t, "just too small, after a restart", r.warning("store-will-not-fit"), "enlarge the volume")
	r.volume.Store(f.Volumes[0].Needed * 11 / 10)
	r.monitorFor(time.Minute)
	r.wantAlerts(t, "enlarged", "resolved degraded store-will-not-fit")
}

func TestForecastOfSetUpsThatKeepWorking(t *testing.T) {
	t.Parallel()
	steadily := func(r *forecastRig) { r.recordHours(20*24, 10_000) } // about 1 GiB
	for _, tt := range []struct {
		name        string
		change      func(*service.Options)
		traffic     func(*forecastRig)
		itemsPerDay int64
	}{
		{"a load test", func(*service.Options) {}, func(r *forecastRig) { r.recordHours(4, 200_000); r.recordHours(20, 100) }, 2400},
		{"a daily peak", func(*service.Options) {}, func(r *forecastRig) {
			for range 7 {
				r.recordHours(1, 50_000)
				r.recordHours(23, 0)
			}
		}, 50_000},
		{"no backups", withoutSchedules, steadily, 240_000},
		{"one backup", func(o *service.Options) { o.Backups.Keep = 1 }, steadily, 240_000},
		{"a bucket", admintest.StartBucket(t).Use, steadily, 240_000},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newForecastRig(t, 5<<30, tt.change)
			tt.traffic(r)
			f := r.forecast()
			if f.ItemsPerDay != tt.itemsPerDay || len(f.Volumes) != 1 || !f.Volumes[0].Fits() {
				t.Errorf("got %+v; want %d items a day, which fit", f, tt.itemsPerDay)
			}
			testkit.Equal(t, "the warning", r.warning("store-will-not-fit"), "")
		})
	}
}

func TestForecastOfASeparateBackupFolder(t *testing.T) {
	t.Parallel()
	withSmallFolder := func(o *service.Options) { o.Backups.Dir = filepath.Join(testkit.SmallVolume(t, 64), "backups") }
	check := func(t *testing.T, r *forecastRig, volumes string) {
		r.recordHours(48, 1000)
		var names []string
		for _, v := range r.forecast().Volumes {
			names = append(names, v.Name)
		}
		testkit.Equal(t, "volumes", fmt.Sprint(names), volumes)
		testkit.Equal(t, "the store's warning", r.warning("store-will-not-fit"), "")
		testkit.Contains(t, "the folder's warning", r.warning("backups-will-not-fit"), "but has 64 MiB")
	}
	onSQLite := newForecastRig(t, 5<<30, withSmallFolder)
	check(t, onSQLite, "[store backups]")

	onPostgres, key := new(forecastRig), admintest.NewKey()
	onPostgres.start(t, admintest.Options{Clock: admintest.NewClock(), Key: key, Store: openPostgres(t, key.Public()), Admin: []func(*service.Options){withSmallFolder}})
	check(t, onPostgres, "[backups]")
}

func TestForecastIncludesTheDailyHistory(t *testing.T) {
	t.Parallel()
	r := newForecastRig(t, 5<<30)
	r.recordHours(48, 1000)
	before := r.forecast()
	testkit.NoError(t, r.SetBackupPolicy("@hourly", "", 24, 7))
	f := r.forecast()
	testkit.Equal(t, "backups", f.Backups, 30)
	testkit.Equal(t, "further space", f.Volumes[0].Needed-before.Volumes[0].Needed, int64(30-before.Backups)*f.Backup)
}
