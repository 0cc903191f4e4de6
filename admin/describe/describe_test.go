package describe

import (
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
)

func TestSession(t *testing.T) {
	now := time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		e    admin.Enrolment
		want string
	}{
		{admin.Enrolment{}, "does not expire"},
		{admin.Enrolment{SessionEnds: now.Add(90 * time.Second)}, "expires at 2026-10-02T12:01:30Z, in 1m30s"},
		{admin.Enrolment{SessionEnds: now.Add(-time.Hour), SessionOver: true}, "expired at 2026-10-02T11:00:00Z: the host must enrol again"},
		{admin.Enrolment{SessionOver: true}, "none: the host must enrol with an account token"},
		{admin.Enrolment{RevokedAt: now, SessionEnds: now}, "-"},
	} {
		if got := (Describer{Now: now}).Host(tt.e).Value("session"); got != tt.want {
			t.Errorf("%+v: got %q; want %q", tt.e, got, tt.want)
		}
	}
}

// A colleague who inherits a relay learns its set-up from the status.
func TestStatus(t *testing.T) {
	now := time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)
	complete := admin.Setup{PublicURL: "https://relay.example", Listen: "127.0.0.1:7374", Metrics: true, MetricsToken: true,
		AdminListen: ":7375", AlertChannels: []string{"ops", "mail"}, Heartbeat: true}
	paused := Fact{"heartbeat", "paused because of a problem, so that the outside service alerts you", health.Critical}
	bare := admin.Status{Setup: &admin.Setup{Listen: "0.0.0.0:7374", Metrics: true}, Status: relay.Status{Enrolment: relay.EnrolOpen}}
	forecast := func(backups int, volumes ...admin.VolumeForecast) admin.Status {
		return admin.Status{Forecast: &admin.Forecast{ItemsPerDay: 200_000, Store: 1 << 30, Backup: 1 << 30, Backups: backups, Volumes: volumes}}
	}
	issuer := func(st relay.IssuerState) admin.Status { return admin.Status{Issuer: &st} }
	for _, tt := range []struct {
		st   admin.Status
		want Fact
	}{
		{admin.Status{Setup: &complete}, Fact{"public URL", "https://relay.example", ""}},
		{admin.Status{Setup: &complete}, Fact{"TLS", "served by a proxy at the public URL", ""}},
		{admin.Status{Setup: &complete}, Fact{"exposed", "mail on 127.0.0.1:7374, metrics with a token; admin API on :7375", ""}},
		{admin.Status{Setup: &complete, Deliveries: map[string]int64{"pending": 2}}, Fact{"alerts", "to ops, mail; 2 pending", ""}},
		{admin.Status{Setup: &complete}, Fact{"heartbeat", "sent to an outside service", ""}},
		{admin.Status{Setup: &admin.Setup{Heartbeat: true, HeartbeatPaused: true}}, paused},
		{admin.Status{Setup: &complete, Conditions: []admin.Condition{admin.NotResponding()}}, paused},
		{admin.Status{Setup: &complete, Conditions: []admin.Condition{{ID: "heartbeat-url-failing"}}}, Fact{"heartbeat", "calls to the outside service fail", health.Warning}},
		{admin.Status{Setup: &admin.Setup{Heartbeat: true, Rehearsal: true}}, Fact{"heartbeat", "off, because this is a rehearsal", health.Warning}},
		{admin.Status{Setup: &admin.Setup{TLS: true}}, Fact{"TLS", "served by the relay", ""}},
		{bare, Fact{"enrolment", "open: any host that can reach the relay may enrol", health.Warning}},
		{bare, Fact{"TLS", "none on the relay's port", health.Warning}},
		{bare, Fact{"exposed", "mail on 0.0.0.0:7374, metrics without a token; no admin API", ""}},
		{bare, Fact{"off-site", "none: backups stay on the relay's machine; set MBX_BACKUP_URL", health.Warning}},
		{bare, Fact{"alerts", "no channel, so nobody is notified; set MBX_ALERTS", health.Warning}},
		{forecast(0), Fact{"forecast", "1.0 GiB of data at 200,000 items a day", ""}},
		{forecast(7, admin.VolumeForecast{Name: admin.VolumeStore, Needed: 10 << 30, Minimum: 10 << 30, Available: 4 << 30}),
			Fact{"forecast", "1.0 GiB of data and 7.0 GiB of backups at 200,000 items a day; the volume needs 10 GiB of 4.0 GiB available", health.Warning}},
		{forecast(7, admin.VolumeForecast{Name: admin.VolumeBackups, Needed: 7 << 30, Minimum: 2 << 30, Available: 4 << 30}),
			Fact{"forecast", "1.0 GiB of data and 7.0 GiB of backups at 200,000 items a day; the backup folder needs 7.0 GiB of 4.0 GiB available, " +
				"so only the bucket will have the older backups", ""}},
		{admin.Status{}, Fact{"set-up", "not reported by a stopped relay: see agentmbx relay config show --only-set", ""}},
		{issuer(relay.IssuerState{Issuer: "https://a"}), Fact{"issuer", "https://a, no keys yet; new hosts are refused", health.Critical}},
		{issuer(relay.IssuerState{Issuer: "i", Keys: []string{"a", "b"}, FetchedAt: now.Add(-time.Hour), Usable: true, Trouble: "500"}),
			Fact{"issuer", "i, 2 keys, fetched 1 hour ago; the last fetch failed: 500", health.Warning}},
	} {
		if got := (Describer{Now: now}).Status(tt.st, true); !slices.Contains(got, tt.want) || got.Value("epoch") != "-" {
			t.Errorf("got %q; want %q, and no epoch", got, tt.want)
		}
	}
	// Without the relay's own settings, nothing may be reported as missing.
	unknown := Describer{Now: now}.Status(admin.Status{}, false)
	if got := unknown.Values("off-site", "alerts", "heartbeat"); !slices.Equal(got, []string{"-", "-", "-"}) {
		t.Errorf("got %q for a stopped relay; want no such facts", got)
	}
}

func TestStatusShowsTheLagOfWaitingMail(t *testing.T) {
	now := time.Now()
	for _, tt := range []struct {
		mail     *admin.OffsiteMailStatus
		want     string
		severity health.Severity
	}{
		{nil, "", ""},
		{&admin.OffsiteMailStatus{}, "; waiting mail not copied (off)", ""},
		{&admin.OffsiteMailStatus{On: true}, "; waiting mail not copied yet", ""},
		{&admin.OffsiteMailStatus{On: true, Through: now}, "; waiting mail up to date", ""},
		{&admin.OffsiteMailStatus{On: true, Through: now, Lag: 0.001}, "; waiting mail 1s behind", ""},
		{&admin.OffsiteMailStatus{On: true, Lag: 41.5, Error: "denied"}, "; waiting mail 42s behind", health.Warning},
		{&admin.OffsiteMailStatus{On: true, Through: now, Error: "denied"}, "; waiting mail not copied", health.Warning},
	} {
		o := admin.OffsiteStatus{URL: "s3://b", CheckedAt: now, Backups: 1, Backup: &backup.Entry{Age: time.Hour}, RevocationsAt: now, Mail: tt.mail}
		want := Fact{"off-site", "s3://b: 1 backup, the newest 1 hour old; revocations up to date" + tt.want, tt.severity}
		if got := (Describer{Now: now}).Status(admin.Status{Offsite: &o}, true); !slices.Contains(got, want) {
			t.Errorf("got %q; want %q", got, want)
		}
	}
}
