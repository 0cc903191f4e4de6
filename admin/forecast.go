package admin

// Forecast is the size that a store and its backups will settle at if the traffic stays as it is.
type Forecast struct {
	ItemsPerDay int64 `json:"items_per_day"` // the average of up to a week, without short bursts
	Store       int64 `json:"store_bytes"`
	Backup      int64 `json:"backup_bytes"` // of each one
	Backups     int   `json:"backups"`      // how many are kept; 0 if none are scheduled
	// Volumes lists the disks whose size the relay can measure. A database server's is not among them.
	Volumes []VolumeForecast `json:"volumes,omitempty"`
}

// Values of VolumeForecast.Name.
const (
	VolumeStore   = "store"   // has the store, and the backup folder unless that is listed too
	VolumeBackups = "backups" // has the backup folder, but not the store
)

// VolumeForecast compares a [Forecast] with the space on one disk.
type VolumeForecast struct {
	Name string `json:"name"`
	// Needed includes the space to take a backup and to drill it. Minimum is less if a bucket has the
	// backups too, because the folder then needs only the newest.
	Needed  int64 `json:"needed_bytes"`
	Minimum int64 `json:"minimum_bytes"`
	// ForUndo is the size with which any backup can be restored, and that undone, without cleaning up.
	// It is set for the store's volume if backups are scheduled.
	ForUndo int64 `json:"undo_bytes,omitempty"`
	// Available is the free space, and that which the store and its backups use now.
	Available int64 `json:"available_bytes"`
	Size      int64 `json:"disk_bytes"` // 0 if unknown
}

// Fits reports whether the relay will keep working on the volume.
func (v VolumeForecast) Fits() bool { return v.Minimum <= v.Available }
