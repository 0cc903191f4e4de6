package relaycmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func NewKeygen(e cmdutil.Streams) *cobra.Command {
	var forBackups, postQuantum bool
	cmd := &cobra.Command{
		Use:   "keygen",
		Short: "Generate a relay key, or an age key for backups",
		Long: `Generate a relay key. The private key goes to stdout, for MBX_RELAY_KEY or a relay.key
file with mode 0600. The fingerprint that hosts check goes to stderr.

With --age, generate a key that encrypts backups. The identity goes to stdout, for
MBX_BACKUP_AGE_IDENTITY. To keep the identity off the relay, set MBX_BACKUP_AGE_RECIPIENT
to the recipient instead, which goes to stderr.

Add --post-quantum for an age key that also resists quantum computers. Its recipient has
about 2,000 characters, and cannot be combined with classic ones.

Nothing is stored. Keep both keys outside the relay's volume: a restore needs them.
In the examples, "set -C" stops the shell from overwriting an existing key file.`,
		Example: `  (umask 077; set -C; agentmbx relay keygen > relay.key)
  (umask 077; set -C; agentmbx relay keygen --age > backup.key)
  (umask 077; set -C; agentmbx relay keygen --age --post-quantum > backup.key)`,
		RunE: func(*cobra.Command, []string) error {
			if forBackups {
				return runAgeKeygen(e, postQuantum)
			}
			if postQuantum {
				return errkind.Usage(errors.New("--post-quantum applies only to age keys: add --age"))
			}
			return runKeygen(e)
		},
	}
	cmd.Flags().BoolVar(&forBackups, "age", false, "generate an age key for backups instead")
	cmd.Flags().BoolVar(&postQuantum, "post-quantum", false, "with --age: generate a post-quantum key")
	return cmd
}

func runAgeKeygen(e cmdutil.Streams, postQuantum bool) error {
	id, recipient, err := backup.GenerateIdentity(postQuantum)
	if err != nil {
		return fmt.Errorf("generate an age key: %w", err)
	}
	if _, err := fmt.Fprintln(e.Out, id); err != nil {
		return fmt.Errorf("print the age key: %w", err)
	}
	_, err = fmt.Fprintln(e.Err, "recipient:", recipient)
	return err
}

func runKeygen(e cmdutil.Streams) error {
	key, err := wire.GenerateKey()
	if err != nil {
		return fmt.Errorf("generate a relay key: %w", err)
	}
	if _, err := fmt.Fprintln(e.Out, key.Seed()); err != nil {
		return fmt.Errorf("print the relay key: %w", err)
	}
	_, err = fmt.Fprintln(e.Err, "fingerprint:", key.Public().Fingerprint())
	return err
}
