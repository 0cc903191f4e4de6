// Package railwaycmd implements "agentmbx railway".
package railwaycmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/railwaysetup"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// New builds the commands for a relay on Railway. The operator's machine
// runs vars, snapshot and compare; the service itself runs check.
func New(e cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup(&cobra.Command{
		Use:   "railway",
		Short: "Set up and check a relay on Railway",
		Long: `List the variables that a relay needs on Railway, check a deployment, and confirm a
restore. For step-by-step instructions, see docs/deploy/railway.md.`,
		Example: `  agentmbx railway vars
  railway ssh -- agentmbx railway check
  agentmbx railway snapshot https://relay.example > before.json
  agentmbx railway compare before.json https://relay.example`,
	}, newRailwayCheck(e), newRailwaySnapshot(e), newRailwayCompare(e), newRailwayVars(e))
}

func newRailwaySnapshot(e cmdutil.Streams) *cobra.Command {
	return &cobra.Command{
		Use:   "snapshot URL",
		Short: "Print a relay's key and epoch, to compare after a restore",
		Long: `Print the public key, epoch and version of the relay at URL, as JSON. Save the output
before a restore, and pass it to agentmbx railway compare afterwards.`,
		Example: `  agentmbx railway snapshot https://relay.example > before.json`,
		Args:    cmdutil.NArgs(1, 1, "the relay's URL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkRelayURL(args[0]); err != nil {
				return err
			}
			s, err := railway.TakeSnapshot(cmd.Context(), args[0], time.Now())
			if err != nil {
				return err
			}
			return cmdutil.PrintJSON(e.Out, s)
		},
	}
}

func newRailwayCompare(e cmdutil.Streams) *cobra.Command {
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "compare FILE URL",
		Short: "Wait until a relay has been restored",
		Long: `Poll the relay at URL until it has the same key as the snapshot in FILE and a new
epoch, which shows that it was restored. The exit code is 5 if the wait times out or
the key has changed.`,
		Example: `  agentmbx railway compare before.json https://relay.example
  agentmbx railway compare before.json https://relay.example --wait 0 --json`,
		Args: cmdutil.ExactArgs("the snapshot file", "the relay's URL"),
	}
	cmdutil.Takes(cmd, cmdutil.File, cmdutil.Word)
	cmd.Flags().DurationVar(&wait, "wait", 10*time.Minute, "how long to poll; 0 checks once")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if wait < 0 || wait > 24*time.Hour {
			return errkind.Usage(fmt.Errorf("--wait is %s: must be from 0 to 24h", wait))
		}
		if err := checkRelayURL(args[1]); err != nil {
			return err
		}
		before, err := readSnapshot(args[0])
		if err != nil {
			return err
		}
		return runCompare(cmd.Context(), e, before, args[1], wait, *asJSON)
	}
	return cmd
}

// checkRelayURL rejects an invalid relay URL without quoting it.
func checkRelayURL(url string) error { return errkind.Usage(railway.CheckURL(url)) }

func readSnapshot(file string) (railway.Snapshot, error) {
	b, err := safefile.Read(file, railway.MaxSnapshot)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return railway.Snapshot{}, errkind.NotFound(err)
	case err != nil:
		return railway.Snapshot{}, err
	}
	s, err := railway.ParseSnapshot(b)
	if err != nil {
		return s, errkind.Usage(fmt.Errorf("%s: %w", file, err))
	}
	return s, nil
}

func runCompare(ctx context.Context, e cmdutil.Streams, before railway.Snapshot, url string, wait time.Duration, asJSON bool) error {
	var progress func(string)
	if cmdutil.IsTerminal(e.Err) {
		progress = func(text string) {
			fmt.Fprintf(e.Err, "%s %s\n", time.Now().Format(time.TimeOnly), cmdutil.Printable(text))
		}
	}
	takeSnapshot := func(ctx context.Context) (railway.Snapshot, error) { return railway.TakeSnapshot(ctx, url, time.Now()) }
	c, err := railway.Compare(ctx, before, wait, takeSnapshot, progress)
	if err != nil {
		return errors.New("interrupted before the restore was confirmed: run the command again")
	}
	r := cmdutil.Lines(c, c.Text())
	if c.Verdict != railway.Restored {
		r = cmdutil.Lines(c).FailWith(errkind.Unhealthy(errors.New(c.Text())))
	}
	return r.Write(e, asJSON)
}

func newRailwayVars(e cmdutil.Streams) *cobra.Command {
	var o railwaysetup.Options
	var shell bool
	cmd := &cobra.Command{
		Use:   "vars",
		Short: "Print the variables to set on a Railway service, and why",
		Long: `Print the variables to set on a Railway service, and why. To be asked for the settings
and have the keys made, use agentmbx relay init --railway instead.

--shell prints a script that sets them with the Railway CLI, without deploying. Run
it in a folder linked to the service. It passes keys through standard input, so they
stay out of the process list. If the relay's key file is missing or invalid, nothing is
printed and the exit code is 4. If the service already has a relay, the script sets only
what the flags ask for: it never replaces a key, changes who may enrol or allows an
empty start.

--bucket adds the variables for off-site backups to a bucket in the project. It
requires an age identity from agentmbx relay keygen --age.

--database stores mail in a PostgreSQL service of the project instead of a volume.
For a high-availability cluster, name its proxy service, such as "Postgres HA".`,
		Example: `  agentmbx railway vars
  agentmbx railway vars --database Postgres
  (umask 077; set -C; agentmbx relay keygen > relay.key)
  (umask 077; set -C; agentmbx relay keygen --age > backup.key)
  agentmbx railway vars --bucket backups --public-url https://relay.example --cloudflare --shell | sh`,
	}
	cmdutil.Word.FlagVar(cmd, &o.PublicURL, "public-url", "", "the relay's `URL`, if it has a custom domain")
	cmd.Flags().BoolVar(&o.Cloudflare, "cloudflare", false, `Cloudflare proxies the domain; its SSL/TLS mode must be "Full"`)
	cmdutil.File.FlagVar(cmd, &o.KeyFile, "key", relay.KeyFile, "`file` with the relay's private key, for --shell")
	cmdutil.Word.FlagVar(cmd, &o.Bucket, "bucket", "", "`name` of the project's bucket for backups")
	cmdutil.Word.FlagVar(cmd, &o.Database, "database", "", "`name` of the project's PostgreSQL service")
	cmdutil.File.FlagVar(cmd, &o.IdentityFile, "identity", "backup.key", "`file` with the age identity, for --bucket")
	cmdutil.Word.Flag(cmd, "issuer", "", "`URL` of the accounts issuer; hosts then need an account instead of an invite")
	cmdutil.Word.Flag(cmd, "deny-url", "", "`URL` of the issuer's deny list")
	cmdutil.File.FlagVar(cmd, &o.HeartbeatFile, "heartbeat-url-file", "", "`file` with the URL of a monitor that notices when the relay is down")
	cmd.Flags().BoolVar(&shell, "shell", false, "print the command that sets them, for sh")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.MarkFlagsMutuallyExclusive("shell", "json")
	cmd.RunE = func(*cobra.Command, []string) (err error) {
		if cmd.Flags().Changed("database") {
			if err := railwaysetup.CheckDatabaseName(o.Database); err != nil {
				return err
			}
		}
		if cmd.Flags().Changed("bucket") {
			if !railwaysetup.ValidName(o.Bucket) {
				return cmdutil.BadValue("--bucket", o.Bucket, errors.New("use the bucket's name in the Railway project"))
			}
			if o.Recipient, err = recipientOf(o.IdentityFile); err != nil {
				return err
			}
		} else {
			o.IdentityFile = ""
		}
		if o.PublicURL != "" {
			url, err := config.ParseURL(o.PublicURL)
			if err != nil {
				return cmdutil.BadValue("--public-url", o.PublicURL, err)
			}
			o.PublicURL = url
		}
		if o.Given, err = accountVariables(cmd, o.PublicURL); err != nil {
			return err
		}
		list := o.Vars()
		switch {
		case shell:
			if err := checkSecretFiles(o); err != nil {
				return err
			}
			_, err = fmt.Fprint(e.Out, railwaysetup.NewPlan(o).Script())
			return err
		case *asJSON:
			return cmdutil.PrintJSON(e.Out, list)
		}
		return printVars(e, list)
	}
	return cmd
}

// accountVariables returns the variables for --issuer and --deny-url.
func accountVariables(cmd *cobra.Command, publicURL string) (map[string]string, error) {
	given := map[string]string{}
	for flag, name := range map[string]string{"issuer": railwaysetup.EnvIssuer, "deny-url": railwaysetup.EnvDenyURL} {
		if value := cmd.Flag(flag).Value.String(); value != "" {
			given[name] = value
		}
	}
	if len(given) == 0 {
		return nil, nil
	}
	if given[railwaysetup.EnvIssuer] == "" {
		return nil, errkind.Usage(errors.New("--deny-url requires --issuer"))
	}
	// Without a public URL, the relay uses the service's domain.
	service := railwaysetup.Service{Variables: map[string]string{
		railway.EnvDomain: "relay.example", "MBX_RELAY_PUBLIC_URL": publicURL, railwaysetup.EnvAuthority: relay.AuthorityJWKS}}
	_, err := service.Settings(given)
	return given, err
}

// checkHeartbeatFile returns an error unless the relay would accept the file's exact contents.
func checkHeartbeatFile(path string) error {
	url, err := safefile.Read(path, 1<<16)
	if err != nil {
		return errkind.Usage(fmt.Errorf("--heartbeat-url-file: %w", err))
	}
	s, err := config.ParseVariables(map[string]string{railwaysetup.EnvHeartbeat: string(url)})
	if err != nil || s.HeartbeatURL == "" {
		return errkind.Usage(errors.Join(fmt.Errorf("%s must contain only the heartbeat URL, in UTF-8", path), err))
	}
	return nil
}

// checkSecretFiles returns an error unless the key files can be passed to the Railway
// CLI unchanged. agentmbx itself reads more encodings than that.
func checkSecretFiles(o railwaysetup.Options) error {
	const unusable = "%s cannot be passed to the Railway CLI: save it as UTF-8 without a byte order mark or quotes"
	if _, err := relay.ReadKey(o.KeyFile); err != nil {
		return keyFileError(o.KeyFile, err)
	}
	key, err := os.ReadFile(o.KeyFile)
	if err != nil {
		return keyFileError(o.KeyFile, err)
	}
	if _, err := wire.ParseKeyFile(key); err != nil {
		return errkind.Usage(fmt.Errorf(unusable, o.KeyFile))
	}
	if o.HeartbeatFile != "" {
		if err := checkHeartbeatFile(o.HeartbeatFile); err != nil {
			return err
		}
	}
	if o.Bucket == "" {
		return nil
	}
	identity, err := os.ReadFile(o.IdentityFile)
	if err != nil {
		return err
	}
	if !utf8.Valid(identity) || bytes.ContainsRune(identity, 0) {
		return errkind.Usage(fmt.Errorf(unusable, o.IdentityFile))
	}
	return nil
}

// recipientOf returns the recipient of the first age identity in file.
func recipientOf(file string) (string, error) {
	ids, err := backup.ReadIdentities(file)
	if err != nil {
		return "", classify.Admin(fmt.Errorf("%w; generate one with: (umask 077; set -C; agentmbx relay keygen --age > %s)", err, file))
	}
	return backup.RecipientsOf(ids)[0], nil
}

// keyFileError returns the error for a missing or invalid key file.
func keyFileError(file string, err error) error {
	why := "does not contain a relay key"
	if at, ok := errors.AsType[*fs.PathError](err); ok {
		why = "cannot be read: " + at.Err.Error()
	}
	return errkind.NotFound(fmt.Errorf("%s %s: pass the relay's key file with --key, or generate a key for a new relay: (umask 077; set -C; agentmbx relay keygen > %s)", file, why, file))
}

// maxAlignedValue keeps a post-quantum recipient, which must be printed whole, from widening the other rows.
const maxAlignedValue = 200

func printVars(e cmdutil.Streams, list []railway.Var) error {
	w := cmdutil.NewTable(e.Out)
	for _, v := range list {
		value := v.Value
		if v.File != "" {
			value = "the contents of " + v.File
		}
		separator := "\t"
		if len(value) > maxAlignedValue {
			separator = "  "
		}
		fmt.Fprintf(w, "%s\t%s%s%s\n", v.Name, cmdutil.Printable(value), separator, v.Why)
	}
	return w.Flush()
}
