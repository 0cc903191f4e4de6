package relaycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// NewInit returns "relay init".
func NewInit(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Set up a private relay",
		Long: `Generate the relay key and the age identity for backups, turn on their compression, require
approval or an invite for new hosts, test the bucket and the alert channel, and save the
settings. "relay serve" and the other operator commands then need no variables.

On a terminal and without --public-url, it asks for the public URL, a bucket, an alert
channel, a heartbeat, an accounts issuer and Cloudflare.
It saves every setting in the environment. Give the bucket's credentials in
AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY or their _FILE forms, and a Telegram or email
channel in MBX_ALERTS. For an http URL with a port, or an https URL with --tls-cert, the
relay listens on the URL's port.

The keys are saved in agentmbx.env in the store's folder or, for the installed service, in
/etc/agentmbx/relay.env. No file is replaced, so a failed run can be repeated; it then offers
your earlier answers. The exit code is 3 if the relay is already set up differently or has a
store, and 5 if a test fails.

The relay's first start creates the store. After that, the service refuses to start without
it, as when its disk is missing. Give any other supervisor MBX_REQUIRE_STORE=true for that.

With --railway, it asks the same, saves the keys in relay.key and backup.key, and sets
the linked service's variables with the Railway CLI, without deploying. It uses key files
that exist. If the service has a relay, it sets only what you ask for: it never replaces a
key, changes who may enrol or allows an empty start. It names every value that it replaces,
and asks first on a terminal. See docs/deploy/railway.md.`,
		Example: `  sudo agentmbx relay init
  agentmbx relay init --public-url https://relay.example
  agentmbx relay init --public-url https://relay.example --bucket s3://my-bucket/relay \
    --s3-endpoint https://s3.example.com --alert slack --alert-url-file slack-url.txt
  agentmbx relay init --railway --public-url https://relay.example --cloudflare \
    --issuer https://accounts.example --alert slack --heartbeat
  agentmbx relay init --railway --admin-domain relay-admin.example.com`,
	}
	q := newQuestions(e, cmd)
	dryRun := cmd.Flags().Bool("dry-run", false, "check the settings, but test no service and save nothing")
	return q.reader.Builder(e).Report(func(ctx context.Context, s config.Settings, _ []string) (*cmdutil.Result, error) {
		q.publicURL = s.PublicURL
		if q.onRailway {
			return initRailway(ctx, q, *dryRun)
		}
		location := storage.Locate(s)
		if err := refuseExisting(ctx, s, location); err != nil {
			return nil, err
		}
		if !location.Shared() {
			cmdutil.WarnOfShare(e, s.StoreDir, "MBX_RELAY_DIR")
		}
		if err := q.introduce(s.StoreDir); err != nil {
			return nil, err
		}
		if err := q.askAll(ctx); err != nil {
			return nil, err
		}
		result, err := initRelay(ctx, q.reader, *dryRun)
		if err != nil && !*dryRun && len(q.given) > 0 {
			err = q.given.keep(s.StoreDir, err)
		}
		return result, err
	})
}

// refuseExisting refuses to set up a relay that has a store, in its folder or in its database.
func refuseExisting(ctx context.Context, s config.Settings, location storage.Location) error {
	if err := sqlite.CheckFolder(s.StoreDir); err != nil {
		return errkind.Refused(err)
	}
	exists, err := sqlite.Exists(s.StoreDir)
	if err == nil && !exists && location.Shared() {
		if _, err = storage.InfoOf(ctx, location); errors.Is(err, store.ErrNoStore) {
			return nil
		}
		exists = err == nil
	}
	if exists {
		return errkind.Refused(fmt.Errorf("%s already has a relay's store, so nothing was changed: see its settings with agentmbx relay config show", s.StoreName()))
	}
	return err
}

// initResult is the output of "relay init --json".
type initResult struct {
	StoreDir    string                `json:"store_dir"`
	PublicURL   string                `json:"public_url"`
	Listen      string                `json:"listen"`
	Authority   string                `json:"authority"`
	Fingerprint string                `json:"fingerprint"`
	Probes      []daemon.ServiceProbe `json:"probes,omitempty"`
	Files       []string              `json:"files"`
	Save        string                `json:"save"` // the file to copy elsewhere
	Next        []string              `json:"next"` // commands
	Warning     string                `json:"warning,omitempty"`
}

const compressKey = "backup.compress"

// initRelay completes, checks and saves the settings. It writes nothing until every check has passed.
func initRelay(ctx context.Context, r *config.Reader, dryRun bool) (*cmdutil.Result, error) {
	s, err := r.Read()
	if err := cmp.Or(err, s.CheckSpelling()); err != nil { // before a generated key hides a misspelt one
		return nil, err
	}
	// A repeated run must not allow another first start, because the store's disk may be missing.
	isNew := !r.WasSaved(s) && !storage.Locate(s).Shared()
	if !r.WasSaved(s) && !r.IsSet(compressKey) { // saved settings may be those of a relay with older cron machines
		r.Set(compressKey, "true", compressKey)
	}
	if isNew {
		r.Set(config.EnvRequireStore, "true", config.EnvRequireStore)
	}
	s, key, err := completeSettings(r, s)
	if err != nil {
		return nil, err
	}
	files, err := r.PlanSave(s)
	if err != nil {
		return nil, err
	}
	unrestored := s
	unrestored.RestoreIfEmpty = false // so that the files of a lost store are reported
	unrestored.RequireStore = s.RequireStore && !isNew
	if err := errors.Join(daemon.Check(s), daemon.CheckMachine(ctx, unrestored)); err != nil {
		return nil, errkind.Usage(err)
	}
	out := initResult{StoreDir: s.StoreDir, PublicURL: s.PublicURL, Listen: net.JoinHostPort(s.Bind, strconv.Itoa(s.Port)),
		Authority: s.Accounts.Authority, Fingerprint: key.Fingerprint(), Save: files[len(files)-1].Path}
	for _, f := range files {
		out.Files = append(out.Files, f.Path)
	}
	if dryRun { // the tests would write to the bucket and send alerts
		return cmdutil.Lines(map[string]any{"dry_run": true, "files": out.Files}, "would save "+strings.Join(out.Files, " and ")), nil
	}
	if out.Probes, err = daemon.ProbeServices(ctx, s); err != nil {
		return nil, errkind.Unhealthy(fmt.Errorf("nothing was saved, because a test failed: %w", err))
	}
	if err := refuseUsedBucket(ctx, s, key); err != nil {
		return nil, err
	}
	if isNew { // first, so that a run that is killed here can be repeated
		if err := storage.AllowFirstStart(s.StoreDir); err != nil {
			return nil, err
		}
	}
	if err := config.Save(s.StoreDir, files); err != nil {
		return nil, err
	}
	if err := removeAnswers(s.StoreDir); err != nil {
		return nil, err
	}
	out.Next = nextCommands(r, s)
	if err := checkAsService(r, s); err != nil {
		out.Warning = "the service cannot start until you fix this for the user " + cmdutil.ServiceUser + ": " + display.OneLine(err)
	}
	return cmdutil.Advice(out, out.lines(s)...), nil
}

// completeSettings generates the keys and chooses the settings that the operator left open.
func completeSettings(r *config.Reader, s config.Settings) (config.Settings, wire.PublicKey, error) {
	if _, err := host.ParseRelayURL(s.PublicURL); err != nil {
		return s, wire.PublicKey{}, cmdutil.BadValue("--public-url", s.PublicURL, fmt.Errorf("give the URL at which hosts will reach this relay: %w", err))
	}
	choose := func(name, value string) {
		if !r.IsSet(name) {
			r.Set(name, value, name)
		}
	}
	key, _, err := storage.ReadKey(s, storage.KeyExisting)
	if errors.Is(err, relay.ErrKeyLost) {
		key, err = wire.GenerateKey()
	}
	identity, _, identityErr := backup.GenerateIdentity(false)
	if err = errors.Join(err, identityErr); err != nil {
		return s, wire.PublicKey{}, err
	}
	choose("MBX_RELAY_KEY", key.Seed())
	if s.AgeRecipient == "" && s.AgeIdentityFile == "" {
		choose("MBX_BACKUP_AGE_IDENTITY", identity)
	}
	choose("authority", relay.AuthorityApproval)
	choose("invite_links", "true")
	if s.BackupURL != "" {
		choose("restore_if_empty", "true")
	}
	if bind, port := listenerForURL(s); port != "" {
		choose("port", port)
		if bind != "" {
			choose("bind", bind)
		}
	}
	s, err = r.Read()
	return s, key.Public(), err
}

// listenerForURL returns the address at which the public URL reaches the relay itself. port is
// "" if the URL belongs to a proxy, and bind is "" if the default address serves it.
func listenerForURL(s config.Settings) (bind, port string) {
	u, err := url.Parse(s.PublicURL)
	if err != nil || u.Scheme != s.Scheme() || s.TrustProxy != "" {
		return "", ""
	}
	if u.Scheme == "https" { // the relay has the certificate
		port = cmp.Or(u.Port(), "443")
	} else if u.Path == "" {
		port = u.Port()
	}
	switch ip := net.ParseIP(u.Hostname()); {
	case ip != nil && ip.IsLoopback():
		bind = u.Hostname()
	case ip != nil && ip.To4() == nil:
		bind = "::"
	case !netutil.IsLoopback(u.Hostname()):
		bind = "0.0.0.0"
	}
	return bind, port
}

// checkAsService reports the files, such as a certificate's key, that root can read but the
// installed service cannot. It drops root privileges permanently.
func checkAsService(r *config.Reader, s config.Settings) error {
	if !r.IsService() {
		return nil
	}
	if err := r.BecomeServiceUser(); err != nil {
		return err
	}
	return daemon.Check(s)
}

// refuseUsedBucket refuses the prefix of another relay, whose operator may have meant to recover it.
func refuseUsedBucket(ctx context.Context, s config.Settings, key wire.PublicKey) error {
	at, ok := s.Catalog().Bucket()
	if !ok {
		return nil
	}
	folders, err := offsite.NewClient(s.S3).Folders(ctx, at)
	for _, f := range folders {
		if f.Fingerprint() != key.Fingerprint() {
			return errkind.Refused(fmt.Errorf("%s has backups of the relay key %s, so nothing was saved: to recover that relay, put its saved variables back and start it; for a new relay, choose another prefix", at, f.Fingerprint()))
		}
	}
	return err
}

func nextCommands(r *config.Reader, s config.Settings) []string {
	sudo, store := "", ""
	if r.IsSet("store_dir") {
		store = " --store-dir " + input.ShellQuote(s.StoreDir)
	}
	serve := "agentmbx relay serve" + store
	if r.IsService() {
		sudo, serve = "sudo ", "sudo systemctl enable --now agentmbx-relay"
	}
	if !s.Accounts.Approval() {
		return []string{serve}
	}
	return []string{serve, sudo + "agentmbx relay admin invites create --uses 2" + store}
}

func (o initResult) lines(s config.Settings) []string {
	lines := []string{"relay key   " + o.Fingerprint, "public URL  " + o.PublicURL, "listens on  " + o.Listen, "authority   " + o.Authority}
	for _, p := range o.Probes {
		lines = append(lines, "tested      "+p.Service)
	}
	for _, path := range o.Files {
		lines = append(lines, "saved       "+path)
	}
	lines = append(lines, "", "Copy "+o.Save+" to a safe place on another machine, such as a password manager.",
		"It holds the keys, and you cannot restore a backup without it.")
	if filepath.Dir(o.Save) == s.StoreDir && s.DatabaseURL == "" {
		lines = append(lines, "If the store has its own disk, start the relay with "+config.EnvRequireStore+"=true, so that it never starts empty.")
	}
	if s.BackupURL == "" {
		lines = append(lines, "Backups stay on this machine until you add a bucket: see docs/operate/offsite.md.")
	}
	if u, err := url.Parse(o.PublicURL); err == nil && netutil.IsLoopback(s.Bind) && !netutil.IsLoopback(u.Hostname()) {
		lines = append(lines, "Hosts need a proxy from the public URL to "+o.Listen+": see docs/deploy/proxy.md.")
	}
	if o.Warning != "" {
		lines = append(lines, "", "WARNING: "+o.Warning)
	}
	return append(lines, nextLines(o.Next)...)
}

func nextLines(commands []string) []string {
	if len(commands) == 0 {
		return nil
	}
	lines := []string{"", "Next:"}
	for _, command := range commands {
		lines = append(lines, "  "+command)
	}
	return lines
}
