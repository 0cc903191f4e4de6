package daemon

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// flushTimeout limits the last uploads before the store is closed.
const flushTimeout = 5 * time.Second

// flushRevocations makes a last attempt before the store is closed.
func flushRevocations(l *service.Local) error {
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	return l.FlushRevocations(ctx)
}

// flushBucket is flushRevocations for a relay that has served. Its waiting mail gets the time that is left.
func flushBucket(l *service.Local, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	if err := flushRevocations(l); err != nil {
		log.Error("cannot upload revocations to the bucket; the relay will retry at its next start", "err", err)
	}
	if err := l.FlushMail(ctx); err != nil {
		log.Warn("the newest waiting mail is not in the bucket; the relay will upload it at its next start", "err", err)
	}
}

// newLocal returns the admin service for a store that this process has open. live is nil in a command.
func newLocal(s config.Settings, st service.Store, r *relay.Control, pub wire.PublicKey, key wire.PrivateKey, setting embedded.Setting, live *liveRelay, log *slog.Logger) (*service.Local, error) {
	folder := &backup.Folder{Dir: s.BackupDir, StoreDir: s.StoreDir, Key: pub, Keep: s.BackupKeep, KeepDaily: s.BackupKeepDaily, KeepAll: s.KeepAllBackups,
		Compress: s.BackupCompress, Version: cmdutil.Version, Log: log, Now: time.Now, Config: []byte(s.File)}
	if s.RecordedSchedule != "" {
		folder.Zone = jobs.Zone(s.RecordedSchedule)
	}
	var err error
	if s.AgeRecipient != "" {
		if folder.Recipients, err = backup.ParseRecipients(s.AgeRecipient); err != nil {
			return nil, errkind.Usage(fmt.Errorf("MBX_BACKUP_AGE_RECIPIENT: %w", err))
		}
	}
	o := service.Options{Relay: r, Store: st, Backups: folder, Key: key, Version: cmdutil.Version, Hosted: s.Accounts.Hosted(), Evidence: setting.On,
		BackupSchedule: adminSchedule(s.BackupSchedule), DrillSchedule: adminSchedule(s.DrillSchedule), IdentityFile: s.AgeIdentityFile}
	o.EncryptionProblem = func() string { return s.EncryptionProblem }
	if live != nil {
		o.Process, o.ReplicaName, o.Faults = live, replicaName(live.address), &live.output.faults
		o.EncryptionProblem = func() string { return live.currentSettings().EncryptionProblem }
	}
	o.AllowUnencrypted = s.AllowUnencrypted
	o.EvidenceProblem = evidenceFileProblem(setting, st, s.StoreDir)
	o.RestoreIfEmpty, o.MixedAgeKeys = s.RestoreIfEmpty, s.MixedAgeKeys
	o.DatabaseDigest = postgres.URLDigest(s.DatabaseURL)
	o.PublicURL, o.CheckPublicURL, o.InviteLinks = s.PublicURL, s.CheckPublicURL, s.InviteLinks
	if s.AgeIdentityFile == "" { // an identity file is read only when needed
		if o.Identities, err = s.Identities(""); err != nil {
			return nil, err
		}
	}
	o.IsCopy = s.S3.ReadOnly
	if bucket := s.Catalog().Offsite(pub); bucket != nil && s.S3.ReadOnly {
		o.ReadOnlyBucket = bucket.URL()
	} else if bucket != nil {
		o.Offsite = &service.Offsite{Folder: bucket, Init: s.Platform.Init, WrongIdentity: s.CheckIdentity() != nil, CopyMail: s.CopiesMail()}
	}
	return service.New(o)
}

// BackupSettings returns admin.Status.BackupSettings for s.
func BackupSettings(s config.Settings) map[string]string {
	digest := func(v any) string { return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Append(nil, v))) }
	return map[string]string{"backup.dir": digest(s.BackupDir), "backup.keep": digest(s.BackupKeep),
		"backup.keep_daily": digest(s.BackupKeepDaily), "backup.age_recipient": digest(s.AgeRecipient), "backup.compress": digest(s.BackupCompress)}
}

// adminSchedule converts a schedule for service.Options, where "" means off.
func adminSchedule(s string) string {
	if s == "off" {
		return ""
	}
	return s
}

var _ service.Process = (*liveRelay)(nil)

func (lr *liveRelay) Parts() service.Parts {
	parts := service.Parts{
		Dispatcher: lr.dispatcher, Issuer: lr.issuer, Restores: &lr.process.restores, Probes: lr.probes(),
		StoreTraces: lr.traces, NewStore: lr.settings.Platform.Init,
		Misspelt: lr.settings.CheckSpelling(), RestoreFromProblem: storage.RestoreFromProblem(lr.settings),
	}
	if lr.projector != nil { // a nil pointer would not be a nil interface
		parts.Projector = lr.projector
	}
	if len(lr.alerts.Channels) > 0 {
		parts.AlertMemory = newAlertFile(lr.configured, "alerts")
	}
	return parts
}

func (lr *liveRelay) AmbiguousAges() string {
	return strings.ReplaceAll(lr.currentSettings().AmbiguousAges, "\n", "; ")
}

func (lr *liveRelay) CertificateProblem() (problem string, invalid bool) {
	if lr.cert == nil {
		return "", false
	}
	return lr.cert.Problem(), lr.cert.Invalid()
}

func (lr *liveRelay) BackupSettings() map[string]string { return BackupSettings(lr.currentSettings()) }

func (lr *liveRelay) Monitors() []string { return lr.monitors.Load().marks }

func (lr *liveRelay) JobEnded(run jobs.Run) { lr.hooks.observeRun(run) }

// Setup implements [service.Process].
func (lr *liveRelay) Setup() admin.Setup {
	s, m := lr.currentSettings(), lr.monitors.Load()
	return admin.Setup{
		PublicURL: s.PublicURL, Listen: cmp.Or(lr.address, net.JoinHostPort(s.Bind, strconv.Itoa(s.Port))), TLS: s.TLSCert != "",
		Metrics: s.Metrics.OnMailPort(), MetricsToken: s.Metrics.HasToken(), AdminListen: s.Admin.Listen,
		AlertChannels: m.channels, Heartbeat: m.heartbeatURL != "", Rehearsal: m.rehearsal,
		Railway: onPlatform(), RestoresByRestart: s.DatabaseURL == "", AgeIdentity: s.AgeIdentity != "" || s.AgeIdentityFile != "",
	}
}
