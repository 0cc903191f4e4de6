package railwaycmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

func newRailwayCheck(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check the configuration of this Railway service",
		Long: `Check the configuration of this Railway service. Each line is ok, warn or fail, and
each problem has a fix. The exit code is 5 if a check fails. Keys are never shown.

Run it in the service with railway ssh, after registering a key with railway ssh keys
add. Look for the result ID on the last line: railway ssh can exit 0 without running
the command.

If the relay is stopped, the check briefly locks and opens the store. After a crash
this checkpoints the WAL, as a start would.`,
		Example: `  railway ssh -- agentmbx railway check
  agentmbx railway check --json`,
	}
	r := config.Bind(cmd, "store-dir", "backup-dir")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		s, faults := r.ReadAll()
		for _, f := range faults {
			if f.Flag { // a flag belongs to this command, not to the service
				return errkind.Usage(f)
			}
		}
		return runRailwayCheck(cmd.Context(), e, s, faults, *asJSON)
	}
	return cmd
}

func runRailwayCheck(ctx context.Context, e cmdutil.Streams, s config.Settings, faults []config.Fault, asJSON bool) error {
	var id [4]byte
	_, _ = rand.Read(id[:]) // never fails
	now := time.Now()
	facts := gatherFacts(ctx, e, s, now)
	facts.Settings.Faults = settingsErrors(s, faults, facts.Store.Exists)
	report := railway.NewReport(hex.EncodeToString(id[:]), now, railway.Check(facts))
	r := cmdutil.Textf(report, "%s", display.Lines(e.Suggest(report.String())))
	if !report.Healthy {
		r.FailWith(errkind.Unhealthy(errors.New("the service has configuration problems: apply the fix under each line marked fail")))
	}
	return r.Write(e, asJSON)
}

// settingsErrors returns the configuration errors that would stop the relay from starting.
// It checks combinations of settings only if each one is valid.
func settingsErrors(s config.Settings, faults []config.Fault, hasStore bool) (list []string) {
	for _, f := range faults {
		list = append(list, f.Error())
	}
	if len(faults) > 0 {
		return list
	}
	err := daemon.Check(s)
	if !hasStore { // a relay that has one starts, and reports the misspelling itself
		err = errors.Join(err, s.CheckSpelling())
	}
	if err != nil {
		list = strings.Split(err.Error(), "\n")
	}
	return list
}

// gatherFacts collects the input of railway.Check. It queries a running relay, or reads a
// stopped store under its lock. It probes /readyz even if the lock is free, because a relay
// that is retrying its start releases the lock between attempts.
func gatherFacts(ctx context.Context, e cmdutil.Streams, s config.Settings, now time.Time) railway.Facts {
	f := railway.Facts{Now: now, Settings: railway.SettingsFacts{
		StoreDir: s.StoreDir, BackupDir: s.BackupDir, Database: storage.Locate(s).Shared(), Bind: s.Bind, Port: s.Port, TrustProxy: s.TrustProxy, PublicURL: s.PublicURL,
		LogFormat: s.LogFormat, Hosted: s.Accounts.Hosted(), HasAuthority: s.Accounts.IsChosen, Init: s.Platform.Init, RestoreFrom: s.RestoreFrom,
		BackupURL: s.BackupURL, RestoreIfEmpty: s.RestoreIfEmpty, Recovery: s.CheckRecovery(),
		NoHeartbeat: s.HeartbeatURL == "", PublicMetrics: s.Metrics.OnMailPort() && !s.Metrics.HasToken(),
		AdminListen: s.Admin.Listen, AdminTrustProxy: s.Admin.TrustProxy, AdminTLS: s.Admin.TLSCert != "",
	}}
	channels, smtp := alertChannels(s.Alerts)
	f.Settings.NoAlerts, f.Settings.SMTPChannels = channels == 0, smtp
	f.Platform, f.On = config.Platform()
	f.Key = keyFacts(s)
	if !f.On {
		return f
	}
	f.Ready = probeReadiness(ctx, s)
	if f.Settings.Database {
		readDatabase(ctx, e, s, &f)
		return f
	}
	if f.Platform.Volume == "" {
		return f
	}
	f.Volume = railway.InspectFolder(f.Platform.Volume)
	f.Store = storeFacts(s, f.Platform.Volume)
	f.ReplacedNote = backup.ReplacedNote(s.StoreDir)
	f.Backup.Off, f.Drill.Off = s.BackupSchedule == "off", s.DrillSchedule == "off"
	h, held, err := sqlite.ReadHolder(s.StoreDir)
	if errors.Is(err, fs.ErrNotExist) { // no folder, so no lock
		err = nil
	}
	f.Lock.Err = err
	if held {
		f.Lock = lockFacts(h)
	}
	switch c, err := storage.Dial(ctx, s.StoreDir); {
	case c != nil:
		readRelayStatus(ctx, c, &f)
	case held && err != nil:
		f.Relay.Err = err
	case f.Store.Exists && len(f.Store.Closed) == 0:
		readStoppedStore(ctx, s, &f)
	}
	return f
}

// alertChannels returns the number of alert channels, and the sorted names of those that send email.
func alertChannels(alerts config.AlertSettings) (count int, names []string) {
	var parsed struct {
		Channels map[string]struct{ Type string }
	}
	_ = json.Unmarshal([]byte(alerts.JSON), &parsed) // invalid settings have their own finding
	for name, channel := range parsed.Channels {
		if strings.EqualFold(input.Trim(channel.Type), "smtp") {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return len(parsed.Channels), names
}

func lockFacts(h sqlite.Holder) railway.LockFacts {
	return railway.LockFacts{Held: true, Holder: h.String(), Deployment: h.DeploymentID}
}

// storeFacts inspects the store's files without opening the database.
func storeFacts(s config.Settings, volume string) (f railway.StoreFacts) {
	f.Inside, f.InsideErr = railway.Inside(s.StoreDir, volume)
	f.Backups, f.BackupsErr = railway.Inside(s.BackupDir, volume)
	f.Folder = railway.InspectFolder(railway.NearestExisting(s.StoreDir))
	f.Exists, f.ExistsErr = sqlite.Exists(s.StoreDir)
	f.CutOff = !f.Exists && storage.WasInterrupted(s.StoreDir)
	uid := f.Folder.Uid
	if uid == 0 && f.Folder.Owner > 0 { // railway ssh runs as root, but the relay does not
		uid = int(f.Folder.Owner)
	}
	f.Closed = railway.FindInaccessibleFiles(uid, storage.Files(s.StoreDir, s.Key))
	f.BackupsClosed = railway.FindInaccessibleFiles(uid, []railway.File{{Path: s.BackupDir, Write: true}})
	return f
}

// maxKeyFile is the size of the largest relay.key that a relay reads.
const maxKeyFile = 4 << 10

// keyFacts returns the fingerprint of the relay key, or why the key is unusable.
func keyFacts(s config.Settings) (k railway.KeyFacts) {
	key, source, err := storage.ReadKey(s, storage.KeyReadOnly)
	switch {
	case s.Key != "" && err != nil:
		k.EnvBad = true
	case s.Key != "":
		k.Env = key.Public().Fingerprint()
	case err == nil:
		k.File = key.Public().Fingerprint()
	case errors.Is(err, relay.ErrKeyFile):
		// A parse error may quote part of the key, so only a fault of the file itself is shown.
		_, fileErr := safefile.Read(source, maxKeyFile)
		k.FileBad = cmp.Or(fileErr, relay.ErrKeyFile)
	case !errors.Is(err, relay.ErrKeyLost):
		k.FileBad = err
	}
	return k
}

// readDatabase takes the facts from this replica or, if it is not serving, from the database.
func readDatabase(ctx context.Context, e cmdutil.Streams, s config.Settings, f *railway.Facts) {
	err := daemon.WithService(ctx, e, s, func(svc admin.API) error {
		readRelayStatus(ctx, svc, f)
		return nil
	})
	f.Relay.Running, f.Store.Exists = f.Relay.Replicas > 0, err == nil
	if !errors.Is(err, store.ErrNoStore) {
		f.Store.Fault = err
	}
}

// readRelayStatus takes the facts from the relay's status.
func readRelayStatus(ctx context.Context, c admin.API, f *railway.Facts) {
	st, err := c.Status(ctx)
	if err != nil {
		f.Relay.Err = err
		return
	}
	f.Relay = railway.RelayFacts{Running: true, Version: st.Version, Problems: st.Problems, Replicas: st.Replicas, IsOpen: st.Enrolment == relay.EnrolOpen}
	if st.Edge != nil {
		f.Relay.Calls, f.Relay.Cloudflare = st.Edge.Calls, st.Edge.Cloudflare
	}
	if st.Setup != nil {
		f.Relay.PublicURLUnreached = st.Setup.PublicURLUnreached
	}
	f.Key.Store = st.Fingerprint
	for job, age := range map[string]*railway.AgeFacts{admin.JobBackup: &f.Backup, admin.JobDrill: &f.Drill} {
		j := st.Job(job)
		if j == nil {
			continue
		}
		age.Known, age.Off = true, j.Schedule == ""
		if j.LastOK != nil {
			age.Last = j.LastOK.StartedAt
		}
		if j.Last != nil && j.Last.Outcome != "" && j.Last.Outcome != store.OutcomeOK {
			age.Failed = j.Last.Detail
		}
	}
}

// readStoppedStore briefly locks a stopped store and reads it into f. A relay that starts
// meanwhile waits for the lock. If another process keeps the lock for over a second, f
// records that holder instead.
func readStoppedStore(ctx context.Context, s config.Settings, f *railway.Facts) {
	lock, err := sqlite.AcquireLock(ctx, s.StoreDir, time.Second, nil)
	if locked, ok := errors.AsType[*sqlite.LockedError](err); ok {
		f.Lock = lockFacts(locked.Holder)
		return
	}
	f.Lock = railway.LockFacts{Err: f.Lock.Err}
	if err != nil {
		f.Store.Fault = err
		return
	}
	in, err := sqlite.SupportedInfoAtRest(s.StoreDir)
	if err = errors.Join(err, lock.Undo()); err != nil {
		f.Store.Fault = err
		return
	}
	f.Key.Store = in.RelayKey.Fingerprint()
	folder := &backup.Folder{Dir: s.BackupDir, StoreDir: s.StoreDir, Key: in.RelayKey, Now: time.Now}
	list, err := folder.List(ctx)
	if err != nil {
		return // another check reports on the backup folder
	}
	f.Backup.Known = true
	for _, b := range list {
		if b.Verified {
			f.Backup.Last = b.Receipt.At
			break
		}
	}
}

// probeReadiness asks the relay on this machine whether it is ready, as the platform does.
func probeReadiness(ctx context.Context, s config.Settings) (r railway.ReadyFacts) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	host := s.Bind
	if a, err := netip.ParseAddr(host); err == nil && a.IsUnspecified() {
		host = "127.0.0.1"
	}
	req, err := http.NewRequestWithContext(ctx, "GET", "http://"+net.JoinHostPort(host, strconv.Itoa(s.Port))+"/readyz", nil)
	if err != nil {
		return railway.ReadyFacts{Err: err}
	}
	t := &http.Transport{Proxy: nil, DisableKeepAlives: true, MaxResponseHeaderBytes: netutil.MaxHeaderBytes} // ignore proxy variables for a local request
	resp, err := t.RoundTrip(req)
	if err != nil {
		return railway.ReadyFacts{Err: err}
	}
	defer resp.Body.Close()
	r.Status = resp.StatusCode
	b, err := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	var response struct {
		Problems []string `json:"problems"`
	}
	if err == nil && json.Unmarshal(b, &response) == nil {
		r.Problems = response.Problems
	}
	return r
}
