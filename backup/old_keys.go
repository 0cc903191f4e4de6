package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// recipientIDs returns Manifest.RecipientIDs, or nil if a recipient has no text.
func recipientIDs(recipients []age.Recipient) (ids []string) {
	for _, r := range recipients {
		text, ok := r.(fmt.Stringer)
		if !ok {
			return nil
		}
		ids = append(ids, fmt.Sprintf("%.16x", sha256.Sum256([]byte(text.String()))))
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// ErrUnknownRecipient means that only an age identity could show which key a backup is encrypted to.
var ErrUnknownRecipient = errors.New("its manifest does not name its age recipients")

// MaxHeaderBytes is enough of an age file for its header, even with dozens of post-quantum recipients.
const MaxHeaderBytes = 64 << 10

// AgeKeys determines whether an old key can decrypt a backup.
type AgeKeys struct {
	recipientIDs []string
	current, old []age.Identity
	complete     bool // current has the identity of every recipient
}

// NewAgeKeys returns the AgeKeys of a relay. ids may be empty, and may include old identities.
func NewAgeKeys(recipients []age.Recipient, ids []age.Identity) AgeKeys {
	k := AgeKeys{recipientIDs: recipientIDs(recipients)}
	k.complete = !slices.ContainsFunc(recipients, func(r age.Recipient) bool { return !Decrypts(ids, []age.Recipient{r}) })
	for _, id := range ids {
		if Decrypts([]age.Identity{id}, recipients) {
			k.current = append(k.current, id)
		} else {
			k.old = append(k.old, id)
		}
	}
	return k
}

// IsOld reports whether an encrypted backup has a recipient that is not a current one. Manifests from
// before 0.13.0 do not say, and an age header names no key. IsOld then calls readStart for the first
// [MaxHeaderBytes] of the file, and tries the identities. The error is [ErrUnknownRecipient] if they leave it open.
func (k AgeKeys) IsOld(m Manifest, readStart func() ([]byte, error)) (bool, error) {
	if len(m.RecipientIDs) > 0 {
		return slices.ContainsFunc(m.RecipientIDs, func(id string) bool { return !slices.Contains(k.recipientIDs, id) }), nil
	}
	start, err := readStart()
	if err != nil {
		return false, err
	}
	var header stanzaCollector
	if _, err := age.Decrypt(bytes.NewReader(start), &header); len(header) == 0 {
		return false, fmt.Errorf("read its age header: %w", err)
	}
	others := slices.DeleteFunc(header, func(s *age.Stanza) bool { return opens(k.current, s) })
	switch {
	case len(others) == 0:
		return false, nil
	case k.complete, slices.ContainsFunc(others, func(s *age.Stanza) bool { return opens(k.old, s) }):
		return true, nil
	}
	return false, ErrUnknownRecipient
}

// stanzaCollector is an identity that decrypts nothing, and keeps the header's stanzas, one for each recipient.
type stanzaCollector []*age.Stanza

func (c *stanzaCollector) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	*c = slices.Clone(stanzas)
	return nil, age.ErrIncorrectIdentity
}

func opens(ids []age.Identity, s *age.Stanza) bool {
	return slices.ContainsFunc(ids, func(id age.Identity) bool {
		_, err := id.Unwrap([]*age.Stanza{s})
		return err == nil
	})
}

// ReadStart returns the first [MaxHeaderBytes] of the file at path.
func ReadStart(path string) ([]byte, error) {
	file, _, err := fileio.OpenRegular(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(io.LimitReader(file, MaxHeaderBytes))
}

// CheckIntact hashes a listed backup, and returns [ErrBad] unless it matches its manifest.
func (f *Folder) CheckIntact(ctx context.Context, e Entry) error {
	if err := f.checkHash(ctx, &e, true); err != nil || e.Verified {
		return err
	}
	return fmt.Errorf("%s: %w: %s", e.Path, ErrBad, e.Problem)
}

// Erase deletes one of the relay's listed backups, of any key. The manifest goes last, so that
// a backup whose deletion was interrupted is still listed, and can be erased again.
func (f *Folder) Erase(e Entry) error {
	if !e.Ours || filepath.Dir(e.Path) != f.Dir {
		return fmt.Errorf("%w: it is not one of this relay's backups", ErrRefused)
	}
	if err := f.removeFile(e.Path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := errors.Join(f.clearFailure(e.Path), safefile.Sync(f.Dir)); err != nil {
		return err
	}
	if err := os.Remove(e.Path + manifestSuffix); err != nil {
		return err
	}
	return safefile.Sync(f.Dir)
}
