package service

import (
	"context"
	"fmt"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// checkForecast sets the forecast, and finds the volumes that will be too small for it.
func (s *survey) checkForecast(ctx context.Context) error {
	if !s.thorough {
		return nil
	}
	g, err := s.readGrowth(ctx)
	if g == nil {
		return err
	}
	f := &admin.Forecast{ItemsPerDay: g.itemsPerDay, Store: g.final.store, Backup: g.final.backup}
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

// planVolumes returns what each volume needs for a store of the given size and keep backups.
func (s *survey) planVolumes(size storeSize, keep int) (list []admin.VolumeForecast) {
	disk, folder := s.folder.Space.Store, s.folder.Space.Folder
	backups := admin.VolumeForecast{Name: admin.VolumeBackups, Available: folder.Free + folder.Backups, Size: folder.Size}
	backups.Needed, backups.Minimum = folder.SpaceFor(keep, size.backup, size.dedupRows)
	if s.l.o.Offsite == nil {
		backups.Minimum = backups.Needed
	}
	if disk.Disk > 0 {
		v := admin.VolumeForecast{Name: admin.VolumeStore, Needed: size.store, Minimum: size.store, Available: disk.Free + disk.Data, Size: disk.Disk}
		if keep > 0 {
			device := backup.Device{Size: disk.Disk, HasStore: folder.HasStore}
			v.ForUndo = size.store + device.SpaceForUndo(keep, size.backup, size.dedupRows, s.l.o.Offsite != nil)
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
