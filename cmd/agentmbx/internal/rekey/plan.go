package rekey

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The manual's steps for the relays that a Replacement refuses.
const (
	stepsByHand   = "docs/operate/relay-key.md#replace-a-key-by-hand"
	stepsReplicas = "docs/operate/replicas.md#restore-or-rekey"
)

var errDatabase = errkind.Refused(errors.New("this relay is on PostgreSQL, where every replica must get the keys: follow " +
	stepsReplicas + " for the relay key, and " + stepsByHand + " for the backup key"))

func refuseSource(obstacle string) error {
	return errkind.Refused(fmt.Errorf("%s, which this command does not edit: follow %s", obstacle, stepsByHand))
}

// bucketFlag asks for a test of the bucket, which only a start with a new relay key requires.
func (o Options) bucketFlag() string { return fmt.Sprintf("--%s=%t", BucketFlag, o.RelayKey) }

// planNew generates the keys of a new replacement.
func (r *Replacement) planNew(ctx context.Context, o Options) error {
	variables, err := r.readVariables(ctx, o)
	if err != nil {
		return err
	}
	// A deployment that is under way may be about to change the keys.
	if err := r.platform.awaitRestart(ctx); err != nil {
		return err
	}
	state, err := readState(ctx, r.platform, o.bucketFlag())
	if err != nil {
		return fmt.Errorf("%w; %s", err, r.platform.describe().stateAdvice)
	}
	if state.Database {
		return errDatabase
	}
	r.journal = journal{RelayID: r.platform.describe().id, Began: o.Now.UTC(), From: state.Fingerprint}
	if o.RelayKey {
		if err := r.planRelayKey(state, variables); err != nil {
			return err
		}
	}
	if o.BackupKey {
		return r.planBackupKey(state, variables, o.IdentityFile)
	}
	return nil
}

// readVariables refuses the variables that would conflict with the new ones at the next start. A
// running relay may not have them yet.
func (r *Replacement) readVariables(ctx context.Context, o Options) (map[string]string, error) {
	variables, err := r.platform.readVariables(ctx)
	has := func(name string) bool {
		_, isSet := variables[name]
		return isSet
	}
	switch {
	case err != nil:
		return nil, err
	case has(config.EnvDatabaseURL), has(config.EnvDatabaseURL + "_FILE"):
		return nil, errDatabase
	case o.RelayKey && has(config.EnvKey+"_FILE"):
		return nil, refuseSource("the relay key comes from " + config.EnvKey + "_FILE")
	case o.BackupKey && has(config.EnvIdentity+"_FILE"):
		return nil, refuseSource("the backup key comes from " + config.EnvIdentity + "_FILE")
	}
	for name, value := range variables {
		if value == "" {
			r.sealed = append(r.sealed, name)
		}
	}
	return variables, nil
}

func (r *Replacement) planRelayKey(state State, variables map[string]string) error {
	if state.RelayKeyObstacle != "" {
		return refuseSource(state.RelayKeyObstacle)
	}
	if state.BucketError != "" { // the restart would take a working relay down
		return errkind.Unhealthy(errors.New(state.BucketError))
	}
	key, err := wire.GenerateKey()
	if err != nil {
		return err
	}
	r.To, r.keys[relayKeyFile] = key.Public().Fingerprint(), key.Seed()
	if old, ok := parseKey(variables[config.EnvKey]); ok && r.platform.describe().envFile == "" { // an environment file keeps it
		r.keys[oldKeyFile(old.Public().Fingerprint())] = old.Seed()
	}
	return nil
}

// parseKey reports false for a key that is unset, sealed or malformed. The old key is not required.
func parseKey(text string) (wire.PrivateKey, bool) {
	key, err := wire.ParseKeyFile([]byte(text))
	return key, err == nil
}

func (r *Replacement) planBackupKey(state State, variables map[string]string, file string) error {
	if state.BackupKeyObstacle != "" {
		return refuseSource(state.BackupKeyObstacle)
	}
	if len(state.Recipients) == 0 {
		return errkind.Refused(errors.New("this relay does not encrypt its backups, so it has no backup key: leave out --backup-key, or see docs/operate/backups.md#encrypt-backups"))
	}
	// age cannot encrypt to both kinds of key, so the first recipient shows the kind of all.
	identity, recipient, err := backup.GenerateIdentity(strings.HasPrefix(state.Recipients[0], "age1pq1"))
	if err != nil {
		return err
	}
	_, isSet := variables[config.EnvIdentity]
	r.FormerRecipients, r.Recipient, r.HasIdentity = state.Recipients, recipient, isSet || len(state.Identities) > 0
	r.keys[identityFile] = identity
	if err := r.addIdentities(variables, file); err != nil {
		return err
	}
	return r.checkIdentities(state, file)
}

// addIdentities adds the identities in the variables and in file to the new one.
func (r *Replacement) addIdentities(variables map[string]string, file string) error {
	ids, err := backup.ParseIdentities(identityFile, []byte(r.keys[identityFile]))
	if err != nil {
		return err
	}
	var listed, given []age.Identity
	if text := variables[config.EnvIdentity]; text != "" {
		if listed, err = backup.ParseIdentities(config.EnvIdentity, []byte(text)); err != nil {
			return errkind.Usage(err)
		}
	}
	if file != "" {
		if given, err = backup.ReadIdentities(file); err != nil {
			return errkind.Usage(fmt.Errorf("--identity: %w", err))
		}
	}
	var lines []string
	for _, id := range slices.Concat(ids, listed, given) {
		if line := fmt.Sprint(id); !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	r.keys[identityFile] = strings.Join(lines, "\n")
	return nil
}

// checkIdentities refuses to overwrite an identity of the relay that the new value lacks.
func (r *Replacement) checkIdentities(state State, file string) error {
	ids, err := backup.ParseIdentities(identityFile, []byte(r.keys[identityFile]))
	if err != nil {
		return err
	}
	kept := backup.RecipientsOf(ids)
	if file == "" && slices.Contains(r.sealed, config.EnvIdentity) {
		return errkind.Refused(errors.New(config.EnvIdentity + " is sealed, and the older backups need it: pass your saved copy with --identity"))
	}
	for _, recipient := range state.Identities {
		if !slices.Contains(kept, recipient) {
			return errkind.Refused(fmt.Errorf("the relay has an identity for %s, which its variables do not show, and older backups may need it: pass a file with all its identities with --identity",
				shortRecipient(recipient)))
		}
	}
	return nil
}

// planRest loads an unfinished replacement.
func (r *Replacement) planRest(ctx context.Context, o Options) error {
	if o.RelayKey != (r.To != "") || o.BackupKey != (r.Recipient != "") {
		return errkind.Refused(fmt.Errorf("%s has an unfinished replacement of other keys: finish it first, with %s", r.folder.path, r.flags()))
	}
	variables, err := r.readVariables(ctx, o)
	if err != nil {
		return err
	}
	if r.RelayID != r.platform.describe().id {
		return errkind.Refused(fmt.Errorf("%s has an unfinished replacement for another relay, %s: select that one, and finish it first", r.folder.path, r.RelayID))
	}
	if err := r.loadKeys(variables, o.IdentityFile); err != nil {
		return err
	}
	// The relay may be unable to start until the rest is done, so its state is optional.
	state, _ := readState(ctx, r.platform, o.bucketFlag())
	if state.Running && state.Fingerprint == r.From && state.BucketError != "" {
		return errkind.Unhealthy(errors.New(state.BucketError))
	}
	if r.isOvertaken(state, variables) {
		return errkind.Refused(fmt.Errorf("the relay has got other keys since the replacement in %s began: save that folder's keys, and delete it", r.folder.path))
	}
	return nil
}

func (r *Replacement) flags() string {
	switch {
	case r.To == "":
		return "--backup-key"
	case r.Recipient == "":
		return "--relay-key"
	}
	return "--relay-key --backup-key"
}

func (r *Replacement) loadKeys(variables map[string]string, file string) error {
	if r.To != "" {
		key, err := relay.ReadKey(r.folder.file(relayKeyFile))
		if err != nil {
			return err
		}
		if key.Public().Fingerprint() != r.To {
			return errkind.Refused(fmt.Errorf("%s is not the key %s: put that key back", r.folder.file(relayKeyFile), r.To))
		}
		r.keys[relayKeyFile] = key.Seed()
	}
	if r.Recipient == "" {
		return nil
	}
	ids, err := backup.ReadIdentities(r.folder.file(identityFile))
	if err != nil {
		return err
	}
	if !slices.Contains(backup.RecipientsOf(ids), r.Recipient) {
		return errkind.Refused(fmt.Errorf("%s lacks the identity for %s: put it back", r.folder.file(identityFile), shortRecipient(r.Recipient)))
	}
	for _, id := range ids {
		r.keys[identityFile] += fmt.Sprintln(id)
	}
	return r.addIdentities(variables, file)
}

// isOvertaken reports whether the relay has a key that is neither the old nor the new one. The
// folder's keys may then be stolen ones that have since been replaced.
func (r *Replacement) isOvertaken(state State, variables map[string]string) bool {
	if r.To != "" && state.Fingerprint != "" && state.Fingerprint != r.From && state.Fingerprint != r.To {
		return true
	}
	if key, ok := parseKey(variables[config.EnvKey]); ok && r.To != "" && state.Fingerprint == "" {
		if fingerprint := key.Public().Fingerprint(); fingerprint != r.From && fingerprint != r.To {
			return true
		}
	}
	isOther := func(recipient string) bool {
		return recipient != r.Recipient && !slices.Contains(r.FormerRecipients, recipient)
	}
	return r.Recipient != "" && slices.ContainsFunc(state.Recipients, isOther)
}
