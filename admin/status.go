package admin

import (
	"context"
	"encoding/json"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
)

// StatusReader has the reads that concern the relay's state.
type StatusReader interface {
	// Status returns the relay's health, counters and job states.
	Status(ctx context.Context) (Status, error)
	// Overview returns the status with recent traffic and the largest and oldest
	// queues.
	Overview(ctx context.Context) (Overview, error)
	// Stats returns the history of traffic and size.
	Stats(ctx context.Context, f StatsFilter) (relay.StatsReport, error)
	// Replicas lists the processes that serve the store, oldest first. A running relay on
	// SQLite lists only itself, and a stopped one lists none.
	Replicas(ctx context.Context) ([]Replica, error)
}

// StatusWriter has the writes that concern the relay's state.
type StatusWriter interface {
	// Diagnostics describes the process. It changes nothing, but it shows the settings.
	Diagnostics(ctx context.Context, a Action) (Diagnostics, error)
}

// Status is the state of a relay and its jobs.
type Status struct {
	relay.Status
	// Ready reports whether hosts can be served, like /readyz.
	Ready bool `json:"ready"`
	// ReadOnly is set if the caller may not change the relay, and MayBackUp if it may still take
	// and drill backups.
	ReadOnly  bool      `json:"read_only,omitempty"`
	MayBackUp bool      `json:"may_back_up,omitempty"`
	CreatedAt time.Time `json:"store_created"`
	// Backend is BackendSQLite or BackendPostgreSQL.
	Backend string `json:"backend,omitempty"`
	// Replicas counts the live replicas of a relay on PostgreSQL, and Leader is the one
	// that runs the jobs, or nil. Both are omitted on SQLite.
	Replicas int      `json:"replicas,omitempty"`
	Leader   *Replica `json:"leader,omitempty"`
	// LockShare is the sum of the live replicas' [Replica.LockShare]. Near 1, another replica would not speed up writes.
	LockShare float64 `json:"lock_share,omitempty"`
	// Replica names the replica that responded. The version, uptime, long polls and issuer are its own.
	Replica string `json:"replica,omitempty"`
	// Setup is nil if no relay is running, or if its release does not report it.
	Setup *Setup `json:"setup,omitempty"`
	// NextExpiry is when the first queued message for a live host expires, or zero if none does.
	NextExpiry time.Time `json:"next_expiry,omitzero"`
	// Oldest is when the oldest queued item was accepted.
	Oldest  time.Time `json:"oldest_item,omitzero"`
	Denials int64     `json:"denials"`       // deny list entries, including those that expired in the last day
	Pending int       `json:"pending_hosts"` // hosts that wait for approval
	// Hosts is nil if no relay is running, or if its release does not record presence.
	Hosts *HostCounts `json:"hosts,omitempty"`
	// Deliveries counts alert deliveries by state; see store.DeliveryStates. Waiting is the
	// oldest that the operator must resolve, or nil.
	Deliveries map[string]int64 `json:"deliveries"`
	Waiting    *Delivery        `json:"delivery_waiting"`
	Jobs       []jobs.State     `json:"jobs"`
	// Evidence counts events by state. It is nil if the store has no evidence.
	Evidence *evidence.Counts `json:"evidence,omitempty"`
	// Backup is the newest verified backup in the folder, or nil. On PostgreSQL it may be
	// in another replica's folder.
	Backup *backup.Entry `json:"backup"`
	// BackupSettings has a digest of the running relay's backup settings, by key, which a
	// command compares with its own.
	BackupSettings map[string]string `json:"backup_settings,omitempty"`
	// Offsite is the state of the bucket, nil without one.
	Offsite *OffsiteStatus `json:"offsite,omitempty"`
	// ReadOnlyBucket is the URL of a bucket that the relay may restore from, but never writes to.
	ReadOnlyBucket string `json:"read_only_bucket,omitempty"`
	// Issuer is the state of the token issuer's keys, or nil without an issuer.
	Issuer *relay.IssuerState `json:"issuer,omitempty"`
	// Forecast is nil until the relay has a day of history.
	Forecast *Forecast `json:"forecast,omitempty"`
	// Conditions lists everything that is wrong, on every replica. Problems has the text of
	// each one that is not a notice.
	Conditions []Condition `json:"conditions,omitempty"`
}

// Job returns the state of the named job, or nil.
func (s Status) Job(name string) *jobs.State {
	for i := range s.Jobs {
		if s.Jobs[i].Name == name {
			return &s.Jobs[i]
		}
	}
	return nil
}

// Overview is the [Status] with a summary of traffic, queues and rejections.
type Overview struct {
	Status
	Activity relay.Activity   `json:"activity"`
	Deepest  []Queue          `json:"deepest"`  // the queues with the most items
	Longest  []Queue          `json:"longest"`  // the queues that have waited longest
	Refused  int              `json:"refused"`  // refused pushes in the quarantine
	Rejected RejectionSummary `json:"rejected"` // all rejected items, whatever the reason
	Drill    *drill.Receipt   `json:"drill"`    // the last drill; nil if the relay log has none
	// Away lists a few offline hosts: first the watched ones, then those whose mail has waited longest.
	Away []AwayHost `json:"away"`
}

// StatsFilter selects the period and resolution of a report, which ends now.
type StatsFilter struct {
	Since time.Time `json:"since,omitzero"`
	// LastSeconds sets the start by the relay's clock if Since is zero; 0 means 24 hours.
	LastSeconds int64 `json:"last_seconds,omitempty"`
	// StepSeconds is the length of a bucket; 0 selects one that suits the period.
	StepSeconds int64 `json:"step_seconds,omitempty"`
}

// Setup is what a relay's settings say about how it is reached and watched. It has no secrets.
type Setup struct {
	PublicURL     string   `json:"public_url,omitempty"`
	Listen        string   `json:"listen"`                 // the address of the port for hosts
	TLS           bool     `json:"tls"`                    // the relay serves TLS on that port
	Metrics       bool     `json:"metrics"`                // it also serves metrics there
	MetricsToken  bool     `json:"metrics_token"`          // those require a token
	AdminListen   string   `json:"admin_listen,omitempty"` // "" if there is only the admin socket
	AlertChannels []string `json:"alert_channels,omitempty"`
	Heartbeat     bool     `json:"heartbeat"`           // a heartbeat URL is set
	Rehearsal     bool     `json:"rehearsal,omitempty"` // see Options.Rehearsal
	// HeartbeatPaused is set while a problem stops the calls of the heartbeat URL.
	HeartbeatPaused bool `json:"heartbeat_paused,omitempty"`
	// PublicURLUnreached is why the last request to PublicURL failed, if none has ever succeeded.
	// That is not a problem by itself, because some networks cannot reach their own address.
	PublicURLUnreached string `json:"public_url_unreached,omitempty"`

	// These decide how the operator restores a backup.
	Railway           bool `json:"railway,omitempty"`             // the relay runs on Railway
	RestoresByRestart bool `json:"restores_by_restart,omitempty"` // unset for replicas and older releases
	AgeIdentity       bool `json:"age_identity,omitempty"`        // it has an identity to decrypt backups with
}

// Diagnostics describes a serving process, without secrets.
type Diagnostics struct {
	Version  json.RawMessage `json:"version"`  // as from "agentmbx version --json"
	Settings json.RawMessage `json:"settings"` // as from "agentmbx relay config show --json"
	Log      string          `json:"log"`      // the last lines of the process's log
	Stacks   string          `json:"stacks"`
}

// Values of Status.Backend.
const (
	BackendSQLite     = "sqlite"
	BackendPostgreSQL = "postgresql"
)

// Replica is a process that serves the store.
type Replica struct {
	ID        string    `json:"id"` // changes at each start
	Name      string    `json:"name"`
	Version   string    `json:"version"`
	StartedAt time.Time `json:"started_at"`
	LastSeen  time.Time `json:"last_seen"`
	// Live is false if the replica has stopped reporting. The leader soon removes it.
	Live bool `json:"live"`
	// Leader is set for the replica that runs the jobs.
	Leader bool `json:"leader"`
	// Self is set for the replica that handled this call.
	Self bool `json:"self"`
	// LongPolls is the number of open long polls at LastSeen.
	LongPolls int `json:"long_polls"`
	// LockShare is the share of the two minutes before LastSeen, from 0 to 1, for which it held the
	// database's write lock.
	LockShare float64 `json:"lock_share,omitempty"`
	// Database is a digest of its database URL without the password, or "" if unknown.
	Database string `json:"database,omitempty"`
}

func (readOnly) Diagnostics(context.Context, Action) (Diagnostics, error) {
	return Diagnostics{}, refuseWrite("read the settings")
}
