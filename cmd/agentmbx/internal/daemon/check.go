package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Check validates the settings that depend on each other or on secret files. It
// returns every error, one per line.
func Check(s config.Settings) error {
	_, adminErr := newTCPServer(s, slog.New(slog.DiscardHandler))
	_, alertsErr := s.Alerts.Delivery()
	_, tlsErr := loadCertificate(s, slog.New(slog.DiscardHandler))
	return errors.Join(s.CheckDatabase(), s.CheckAccounts(), s.CheckBackups(), tlsErr, adminErr, alertsErr)
}

// CheckMigrated returns why a relay with the settings s would refuse to serve the store v. It
// only warns of settings that the store requires and s lacks, because the relay's service may
// have them. It does not check addresses, which may be those of another machine.
func CheckMigrated(reader *config.Reader, s config.Settings, v store.Reader) (warnings []string, err error) {
	stored, errAuthority := relay.ReadAuthority(v)
	evidence, _, err := embedded.ReadSetting(v)
	if err := errors.Join(errAuthority, err); err != nil {
		return nil, err
	}
	shared := storage.Locate(s).Shared()
	if evidence.On && !s.Evidence.On && shared {
		warnings = append(warnings, "the relay last ran with MBX_EVIDENCE on: with it, replicas start only if MBX_EVIDENCE_SINK is clickhouse")
	}
	switch {
	case reader.AuthorityIsSet():
	case s.Accounts.Issuer != "":
		s.Accounts.Authority = relay.AuthorityJWKS // as in readSettings
		err = checkEnforces(s, stored)
	case stored.Name == relay.AuthorityJWKS:
		warnings = append(warnings, fmt.Sprintf("the store remembers %s: the relay starts only with that MBX_RELAY_ISSUER and any MBX_RELAY_DENY_URL", stored))
	}
	if p, on := config.Platform(); on && !shared && err == nil {
		if err := p.CheckStart(railway.Start{StoreDir: s.StoreDir, Exists: true}); err != nil {
			return nil, errkind.Refused(err)
		}
	}
	settingsErr := reader.AddSources(Check(s))
	return warnings, cmp.Or(settingsErr, err)
}

// CheckMachine reports the paths, keys and addresses that a relay could not use on
// this machine. It changes nothing and takes no lock.
func CheckMachine(ctx context.Context, s config.Settings) error {
	if s.StoreDir == "" {
		return nil // package config reports the missing folder
	}
	location := storage.Locate(s)
	errs := []error{s.CheckSpelling(), checkPlatform(s, slog.New(slog.DiscardHandler)), location.Check(ctx)}
	check := func(setting string, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", setting, err))
		}
	}
	if err := storage.CheckRestoreFrom(s); err != nil {
		check("restore_from", fmt.Errorf("%w: unset it if the restore is done", err))
	}
	if s.BackupSchedule != "off" {
		usesTemporaryFolder := location.Shared() && needsTemporaryBackups(s) // see replicaFolder
		if !usesTemporaryFolder {
			check("backup.dir", checkBackupDir(s))
		}
	}
	errs = append(errs, s.CheckAgeKeys(), s.CheckAges())
	check("bind", checkLocalAddress(s.Bind))
	if host, _, err := net.SplitHostPort(s.Admin.Listen); err == nil {
		check("admin.listen", checkLocalAddress(host))
	}
	return errors.Join(errs...)
}

// checkBackupDir reports whether backups can be written, without waiting for a hung share.
func checkBackupDir(s config.Settings) error {
	_, err := safefile.Within(5*time.Second, func() (any, error) {
		if target, err := os.Readlink(s.BackupDir); err == nil {
			return nil, fmt.Errorf("%s is a symbolic link: use its target, %s", s.BackupDir, target)
		}
		if err := storage.CheckWritable(s.BackupDir); err != nil {
			return nil, err
		}
		return nil, (&backup.Folder{Dir: s.BackupDir, StoreDir: s.StoreDir}).Check()
	})
	if errors.Is(err, safefile.ErrNotResponding) {
		return fmt.Errorf("%s %w: check its disk or share", s.BackupDir, err)
	}
	return err
}

// checkLocalAddress reports whether host is an address of this machine.
func checkLocalAddress(host string) error {
	if net.ParseIP(host).IsUnspecified() {
		return nil
	}
	c, err := net.ListenPacket("udp", net.JoinHostPort(host, "0"))
	if err != nil {
		return fmt.Errorf("cannot listen on %s: %w", host, errors.Unwrap(err))
	}
	return c.Close()
}

// onPlatform reports whether this process runs on Railway.
func onPlatform() bool {
	_, on := config.Platform()
	return on
}

// checkPlatform refuses a start that would lose data on the platform, and warns of settings
// that risk a later loss. It runs before any file is created.
func checkPlatform(s config.Settings, log *slog.Logger) error {
	p, on := config.Platform()
	if !on {
		return nil
	}
	for _, f := range p.Faults {
		log.Warn("ignoring an invalid Railway variable", "variable", f.Name, "want", f.Want)
	}
	return storage.Locate(s).CheckVolume(p, log)
}
