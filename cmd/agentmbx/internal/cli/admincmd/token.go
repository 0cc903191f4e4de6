package admincmd

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// tokenSettings are the settings that take the hash of a token.
var tokenSettings = []string{"MBX_ADMIN_TOKEN_SHA256", "MBX_ADMIN_READONLY_TOKEN_SHA256", "MBX_METRICS_TOKEN_SHA256"}

func newAdminToken(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token FILE",
		Short: "Create a token for a setting, such as for metrics; for operators, prefer tokens",
		Long: `Write a new token to FILE (mode 0600) and print its SHA-256. Give the hash to the relay,
and the file to Prometheus or to the operator. An existing file is never overwritten.

For operators, prefer "agentmbx relay admin tokens create". Its tokens have names, and
you can revoke them without a restart.`,
		Example: `  agentmbx relay admin token ~/admin.token
  agentmbx relay admin queues --url https://relay.example:7375 --token-file ~/admin.token`,
		Args: cmdutil.NArgs(1, 1, "a file for the token"),
	}
	cmdutil.Takes(cmd, cmdutil.File)
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := cmdutil.CheckOutputFile(args[0], "name a file for the new token"); err != nil {
			return err
		}
		token := admin.NewToken()
		if err := saveToken(args[0], token); err != nil {
			return err
		}
		sum := sha256.Sum256([]byte(token))
		hash := hex.EncodeToString(sum[:])
		if *asJSON {
			return cmdutil.PrintJSON(e.Out, map[string]string{"file": args[0], "sha256": hash})
		}
		fmt.Fprintf(e.Err, "the token is in %s; give the relay its hash in one of these settings:\n", args[0])
		for _, use := range tokenSettings {
			fmt.Fprintf(e.Err, "  %s=%s\n", use, hash)
		}
		_, err := fmt.Fprintln(e.Out, hash)
		return err
	}
	return cmd
}

// checkTokenFile refuses a file that saveToken could not create.
func checkTokenFile(file string) error {
	_, err := os.Lstat(file)
	if errors.Is(err, fs.ErrNotExist) {
		if _, err = os.Stat(filepath.Dir(file)); err == nil {
			err = safefile.CanCreateIn(filepath.Dir(file))
		}
		return explainTokenFile(file, err)
	}
	return explainTokenFile(file, cmp.Or(err, fs.ErrExist))
}

// saveToken writes a token to a new private file.
func saveToken(file, token string) error {
	return explainTokenFile(file, safefile.Write(file, []byte(token+"\n"), false))
}

func explainTokenFile(file string, err error) error {
	if errors.Is(err, fs.ErrExist) {
		return errkind.Refused(fmt.Errorf("%s exists: name a new file", file))
	}
	if err != nil {
		return fmt.Errorf("write the token to %s: %w", file, err)
	}
	return nil
}
