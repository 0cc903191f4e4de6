package rekey

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	// StateCommand is the subcommand of "agentmbx relay" that prints a [State] on the relay's machine.
	StateCommand = "key-state"
	// BucketFlag makes it test the bucket too.
	BucketFlag = "test-bucket"
)

// State describes a relay's keys. It has no secrets.
type State struct {
	Running     bool     `json:"running"`
	Database    bool     `json:"database"` // the store is in PostgreSQL, and the other fields are not set
	Fingerprint string   `json:"fingerprint"`
	Recipients  []string `json:"recipients"`
	Identities  []string `json:"identities"` // the recipient of each
	PublicURL   string   `json:"public_url"`
	BucketError string   `json:"bucket_error"` // why a new relay key would fail; set only on request
	// These say why a change of the relay's variables would not replace that key, or are "".
	RelayKeyObstacle  string `json:"relay_key_obstacle"`
	BackupKeyObstacle string `json:"backup_key_obstacle"`
}

// ReadState returns the state of the relay with the settings s, which r has just read.
func ReadState(ctx context.Context, r *config.Reader, s config.Settings, testBucket bool) (State, error) {
	if storage.Locate(s).Shared() {
		return State{Database: true}, nil
	}
	if err := daemon.Check(s); err != nil { // the relay would not come back from its restart
		return State{}, errkind.Usage(err)
	}
	recipients, recipientsErr := backup.ParseRecipients(s.AgeRecipient)
	ids, idsErr := s.Identities("")
	if err := cmp.Or(recipientsErr, idsErr); err != nil {
		return State{}, err
	}
	st := State{PublicURL: s.PublicURL, Identities: backup.RecipientsOf(ids)}
	for _, recipient := range recipients {
		st.Recipients = append(st.Recipients, fmt.Sprint(recipient))
	}
	if source := r.OtherSource(config.EnvKey); source != "" {
		st.RelayKeyObstacle = "the relay key comes from " + source
	}
	if source := cmp.Or(r.OtherSource(config.EnvIdentity), r.OtherSource(config.EnvRecipient)); source != "" {
		st.BackupKeyObstacle = "the backup key comes from " + source
	}
	if s.AgeIdentityFile != "" {
		st.BackupKeyObstacle = "the backup key comes from the file " + s.AgeIdentityFile
	}
	key, err := st.addStore(ctx, s)
	if err != nil {
		return State{}, err
	}
	st.Fingerprint = key.Fingerprint()
	if testBucket {
		if err := storage.CheckBucketForRekey(ctx, s, key); err != nil {
			st.BucketError = display.OneLine(err)
		}
	}
	return st, nil
}

// addStore returns the store's key, and adds what a running relay shows.
func (st *State) addStore(ctx context.Context, s config.Settings) (none wire.PublicKey, err error) {
	client, err := storage.Dial(ctx, s.StoreDir)
	if err != nil {
		return none, err
	}
	if client == nil {
		if exists, err := sqlite.Exists(s.StoreDir); err != nil || !exists {
			return none, cmp.Or(err, errkind.NotFound(fmt.Errorf("%s: %w", s.StoreDir, store.ErrNoStore)))
		}
		return storage.FolderKey(ctx, s.StoreDir)
	}
	status, err := client.Status(ctx)
	if err != nil {
		return none, fmt.Errorf("read the relay's status: %w", err)
	}
	if err := st.addRunning(s, status); err != nil {
		return none, err
	}
	return wire.ParsePublicKey(status.Key)
}

// addRunning compares a running relay with the settings. It may have been started before an edit,
// or get a key from its supervisor.
func (st *State) addRunning(s config.Settings, status admin.Status) error {
	const differs = " from the one in its settings: restart it if you have edited them; otherwise the key comes from elsewhere"
	st.Running = true
	key, _, err := storage.ReadKey(s, storage.KeyReadOnly)
	if err != nil && !errors.Is(err, relay.ErrKeyLost) {
		return err
	}
	if err != nil || key.Public().Fingerprint() != status.Fingerprint {
		st.RelayKeyObstacle = cmp.Or(st.RelayKeyObstacle, "the running relay's key differs"+differs)
	}
	const setting = "backup.age_recipient"
	sameRecipients := status.BackupSettings[setting] == daemon.BackupSettings(s)[setting]
	hidesIdentity := status.Setup != nil && status.Setup.AgeIdentity && len(st.Identities) == 0
	if !sameRecipients || hidesIdentity {
		st.BackupKeyObstacle = cmp.Or(st.BackupKeyObstacle, "the running relay's backup key differs"+differs)
	}
	return nil
}
