package admincmd

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/safefile"
)

// tokenSettings are the settings that take the hash of a token.
var tokenSettings = []string{"MBX_ADMIN_TOKEN_SHA256", "MBX_ADMIN_READONLY_TOKEN_SHA256", "MBX_METRICS_TOKEN_SHA256"}

func newAdminToken(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token FILE",
		Short: "Create a token for the admin API or for metrics",
		Long: `Write a new token to FILE (mode 0600) and print its SHA-256. Give the hash to the relay,
and the file to the operator or to Prometheus. An existing file is never overwritten.`,
		Example: `  agentmbx relay admin token ~/admin.token
  agentmbx relay admin queues --url https://relay.example:7375 --token-file ~/admin.token`,
		Args: cmdutil.NArgs(1, 1, "a file for the token"),
	}
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := cmdutil.CheckOutputFile(args[0], "name a file for the new token"); err != nil {
			return err
		}
		hash, err := makeToken(args[0])
		if err != nil {
			return err
		}
		if *asJSON {
			return cmdutil.PrintJSON(e.Out, map[string]string{"file": args[0], "sha256": hash})
		}
		fmt.Fprintf(e.Err, "the token is in %s; give the relay its hash in one of these settings:\n", args[0])
		for _, use := range tokenSettings {
			fmt.Fprintf(e.Err, "  %s=%s\n", use, hash)
		}
		_, err = fmt.Fprintln(e.Out, hash)
		return err
	}
	return cmd
}

// makeToken writes a new token to a new file and returns the token's hash.
func makeToken(file string) (hash string, err error) {
	secret := make([]byte, 32)
	_, _ = rand.Read(secret) // never fails
	token := api.TokenPrefix + hex.EncodeToString(secret)
	err = safefile.Write(file, []byte(token+"\n"), false)
	if errors.Is(err, fs.ErrExist) {
		return "", cmdutil.Refused(fmt.Errorf("%s exists: name a new file", file))
	}
	if err != nil {
		return "", fmt.Errorf("write the token to %s: %w", file, err)
	}
	sum := sha256.Sum256([]byte(token))
	return hex.EncodeToString(sum[:]), nil
}
