package storage

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// RekeyOptions configures Rekey.
type RekeyOptions struct {
	KeyFile string                         // "" uses MBX_RELAY_KEY or generates a key
	Confirm func(fingerprint string) error // approves replacing the current key
	Reason  string
	DryRun  bool              // roll the change back, and write no key file
	Force   bool              // go on if the revocations in the bucket cannot be read
	Step    func(name string) // for tests: called after each step; may be nil
}

// RekeyResult is what `relay rekey --json` prints.
type RekeyResult struct {
	revocation.Rekey
	KeySource string `json:"key_source"`          // where the new key is
	OldKey    string `json:"old_key,omitempty"`   // where the old one is kept
	Confirm   string `json:"confirm_on_hosts"`    // the command for each host's owner
	Recovered bool   `json:"recovered,omitempty"` // an earlier rekey was finished first

	Warnings []string `json:"warnings,omitempty"`
}

// Rekey binds a stopped relay's store to a new key. The result's Confirm is set
// once that is complete, even if closing the store then fails.
func Rekey(ctx context.Context, e cmdutil.Streams, s config.Settings, o RekeyOptions) (result RekeyResult, err error) {
	if o.Step == nil {
		o.Step = func(string) {}
	}
	if len(o.Reason) > 1000 {
		return result, errkind.Usage(errors.New("--reason is too long: use at most 1000 bytes"))
	}
	return Locate(s).rekey(ctx, e, o)
}

// recordRekey records the new epoch of a rekey as evidence, if that is on.
func recordRekey(s config.Settings) func(store.Tx, revocation.Rekey) error {
	return func(tx store.Tx, outcome revocation.Rekey) error {
		setting, _, err := embedded.ReadSetting(tx)
		if err != nil {
			return err
		}
		if !setting.On && !s.Evidence.On {
			return nil
		}
		return embedded.Producer{}.Observe(tx, relay.Effect{Kind: relay.EpochRotated, At: outcome.At, Epoch: outcome.Epoch, Actor: outcome.Actor})
	}
}

// sameKeyError is the error for an MBX_RELAY_KEY that the store has. Either the operator has
// not set the new key yet, or is repeating a rekey that succeeded.
func sameKeyError(s config.Settings, key wire.PublicKey, otherRemedy string) error {
	return errkind.Usage(fmt.Errorf("the store already has the key in MBX_RELAY_KEY, %s, so nothing was changed; if that is the new key, the rekey is done: start the relay, and on each host run %s; if not, set MBX_RELAY_KEY to a new key from agentmbx relay keygen%s",
		key.Fingerprint(), admin.ConfirmKeyCommand(s.PublicURL, key.Fingerprint()), otherRemedy))
}

// nextKey returns the new key and where the relay will load it from. otherRemedy ends the
// error for an MBX_RELAY_KEY that still has the current key.
func nextKey(s config.Settings, file string, current wire.PublicKey, otherRemedy string) (key wire.PrivateKey, source string, err error) {
	dir, secret := s.StoreDir, s.Key
	var inEnv wire.PrivateKey
	if secret != "" {
		if inEnv, err = wire.ParseKeyFile([]byte(secret)); err != nil {
			return key, "", errkind.Usage(fmt.Errorf("MBX_RELAY_KEY: %w", err))
		}
	}
	path := filepath.Join(dir, relay.KeyFile)
	switch {
	case file != "":
		if key, err = readKeyFlag(file); err != nil {
			return key, "", err
		}
		source = path
		if secret != "" && inEnv.Public() != key.Public() {
			return key, "", errkind.Usage(errors.New("MBX_RELAY_KEY and --key differ, and the relay would use MBX_RELAY_KEY: set it to the new key, or unset one of them"))
		}
		if secret != "" {
			source = "MBX_RELAY_KEY"
		}
	case secret != "":
		key, source = inEnv, "MBX_RELAY_KEY"
		if key.Public() == current {
			return key, "", sameKeyError(s, current, otherRemedy)
		}
	default:
		if key, err = wire.GenerateKey(); err != nil {
			return key, "", err
		}
		return key, path, nil
	}
	if key.Public() == current {
		return key, "", errkind.Refused(fmt.Errorf("--key is already the store's key, %s: nothing was changed", current.Fingerprint()))
	}
	return key, source, nil
}
