package backup

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Manifest describes a backup. It is stored next to the backup as FILE.json, and in the
// relay log under "backup".
type Manifest struct {
	V    int       `json:"v"`    // 1
	Type string    `json:"type"` // "relay-backup"
	At   time.Time `json:"at"`   // when the copy was taken, by the relay's clock
	File string    `json:"file"` // absolute path at creation; listings compare only the base name
	// N increases with each backup in a folder and orders them, because clocks can be
	// wrong. It is 0 for a backup to a named file, which is never pruned.
	N      int64  `json:"n"`
	Bytes  int64  `json:"bytes"`  // size of the file
	SHA256 string `json:"sha256"` // hash of the file, in lowercase hex
	// Encrypted is set for an age file. PlainBytes and PlainSHA256 then describe the
	// SQLite file, after decryption and any decompression.
	Encrypted   bool   `json:"encrypted,omitempty"`
	PlainBytes  int64  `json:"plain_bytes,omitempty"`
	PlainSHA256 string `json:"plain_sha256,omitempty"`
	SortBytes   int64  `json:"sort_bytes,omitempty"` // temporary disk space that a verification needs
	Redacted    bool   `json:"redacted,omitempty"`   // see Folder.Redact
	// RecipientIDs are hashes of the age recipients; see [AgeKeys]. Manifests from before 0.13.0 lack them.
	RecipientIDs []string `json:"recipient_ids,omitempty"`
	// Unscheduled is set unless the backup was due by the schedule; see [Retention]. Manifests
	// from before 0.10.0 lack it, and so count as scheduled.
	Unscheduled bool `json:"unscheduled,omitempty"`
	// AfterRestore is set for the backup that a relay takes by itself after a restore.
	AfterRestore bool `json:"after_restore,omitempty"`
	// NewHosts is set for a backup that a relay takes by itself, because no off-site backup has one of
	// its hosts. Unscheduled is set too.
	NewHosts bool `json:"new_hosts,omitempty"`
	// PreviousRestore is set for a replaced store, to the time of the one before it.
	PreviousRestore time.Time `json:"previous_restore,omitzero"`

	RelayKey    string        `json:"relay_pubkey"`
	Fingerprint string        `json:"relay_fingerprint"` // of the key that a restore requires
	Epoch       string        `json:"epoch"`
	Schema      int           `json:"schema"`
	Version     string        `json:"version"` // agentmbx version
	Items       int64         `json:"items"`   // queued and held items
	ItemBytes   int64         `json:"item_bytes"`
	Enrolments  int64         `json:"enrolments"`                // live enrolments
	Contents    string        `json:"contents_sha256,omitempty"` // see Contents
	Took        time.Duration `json:"took_ns"`
	Verified    bool          `json:"verified"`                   // it passed Verify before it got its final name
	Removed     []string      `json:"removed_for_room,omitempty"` // older backups that were removed to free space for it
	// StoreCreated tells apart stores that were started with the same key. A restore or a
	// migration preserves it. Older manifests lack it.
	StoreCreated time.Time `json:"store_created,omitzero"`
	// StoreRestored is when the store was last restored, if it ever was; see [Retention].
	StoreRestored time.Time `json:"store_restored,omitzero"`
	// DownloadedFrom names the remote relay that "relay backup FOLDER/" has fetched this copy from.
	DownloadedFrom string `json:"downloaded_from,omitempty"`
	// Restore is the command that restores the backup. Programs read it too; see [RestoreCommand].
	Restore string `json:"restore_command"`
	// Warning reports a retention shortfall. It is set in the result of a backup job and
	// on the newest good backup of a list, and is not written to the manifest file.
	Warning string `json:"warning,omitempty"`
	// Offsite is the URL of the uploaded copy. It is set only in the result of a backup job.
	Offsite string `json:"offsite,omitempty"`
	// Pruned lists the backups that retention removed afterwards, by path or URL. It is set
	// only in the result of a backup job.
	Pruned []string `json:"pruned,omitempty"`

	key wire.PublicKey
}

const (
	manifestType     = "relay-backup"
	manifestSuffix   = ".json"
	maxManifestBytes = 64 << 10
	maxBackupNumber  = 999_999_999_999_999 // the largest number that numberedName matches
)

// Key returns the relay key that the backup belongs to. It is zero unless the manifest
// was read from a file.
func (m Manifest) Key() wire.PublicKey { return m.key }

// Compressed reports whether the backup is compressed. Encryption alone makes a file larger.
func (m Manifest) Compressed() bool { return m.Encrypted && m.Bytes < m.PlainBytes }

// ReadManifest reads the manifest of the backup at path. The error wraps
// [fs.ErrNotExist] if there is none.
func ReadManifest(path string) (Manifest, error) {
	name := path + manifestSuffix
	b, err := fileio.ReadSmall(name, maxManifestBytes)
	if err != nil {
		return Manifest{}, err
	}
	m, err := parseManifest(b)
	if err != nil {
		return m, fmt.Errorf("%s: %w", name, err)
	}
	return m, nil
}

var errNewerManifest = errors.New("invalid backup manifest: unknown type or version; a newer agentmbx may have written it")

// parseManifest decodes and validates an untrusted manifest.
func parseManifest(b []byte) (m Manifest, err error) {
	bad := func(what string) (Manifest, error) { return Manifest{}, errors.New("invalid backup manifest: " + what) }
	if len(b) > maxManifestBytes {
		return bad("it is too large")
	}
	if wire.CheckJSON(b) != nil || json.Unmarshal(b, &m) != nil {
		return bad("malformed JSON")
	}
	if m.Type != manifestType || m.V != 1 {
		return Manifest{}, errNewerManifest
	}
	if m.key, err = wire.ParsePublicKey(m.RelayKey); err != nil || m.key.IsZero() || m.Fingerprint != m.key.Fingerprint() {
		return bad("the relay key is missing or invalid")
	}
	switch name := filepath.Base(m.File); {
	case !m.numbersInRange():
		return bad("a number is out of range")
	case name == "." || name == "/" || strings.ContainsRune(m.File, 0):
		return bad("the file name is missing or invalid")
	case !isSHA256(m.SHA256) || !isOptionalSHA256(m.PlainSHA256) || !isOptionalSHA256(m.Contents):
		return bad("a hash is malformed")
	case m.Encrypted != (m.PlainSHA256 != ""):
		return bad("encrypted and plain_sha256 must be set together")
	}
	return m, nil
}

func (m Manifest) numbersInRange() bool {
	if m.N > maxBackupNumber || m.Bytes < 1 || m.Schema < 1 {
		return false
	}
	return min(m.N, m.PlainBytes, m.SortBytes, m.Items, m.ItemBytes, m.Enrolments) >= 0
}

func isSHA256(s string) bool { return len(s) == 64 && strings.Trim(s, "0123456789abcdef") == "" }

func isOptionalSHA256(s string) bool { return s == "" || isSHA256(s) }

// encode returns the contents of the manifest file.
func (m Manifest) encode() ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	err := e.Encode(m)
	return b.Bytes(), err
}

// checkEncoded checks that b, the encoding of m, will be accepted as the manifest of the
// backup at path.
func (m Manifest) checkEncoded(b []byte, path string) error {
	read, err := parseManifest(b)
	if err != nil {
		return fmt.Errorf("%w: read back the manifest of %s: %w", ErrRefused, path, err)
	}
	base := filepath.Base(path)
	numberFitsName := read.N == 0 || read.N == numberInName(base)
	sameBackup := read.N == m.N && read.RelayKey == m.RelayKey && read.SHA256 == m.SHA256 && read.Bytes == m.Bytes
	if filepath.Base(read.File) != base || !numberFitsName || !sameBackup {
		return fmt.Errorf("%w: the new manifest of %s does not match the backup", ErrRefused, path)
	}
	return nil
}

// RestoreCommand returns the shell command that restores the backup at path.
//
// Its text is a stored format, because manifests keep it. [Manifest.TakenFrom] reads its --store-dir,
// which decides whether --keep may delete a download, and whether a start finds backups of a lost
// store. A final --identity makes a summary explain the identity. Do not reword either argument.
func RestoreCommand(path, storeDir string, encrypted bool) string {
	c := "agentmbx relay restore " + input.ShellQuote(path) + " --store-dir " + input.ShellQuote(storeDir)
	if encrypted {
		c += " --identity IDENTITY_FILE"
	}
	return c
}

// TakenFrom reports whether the backup is of a store in storeDir. Manifests record the
// folder only as the --store-dir argument of their restore command.
func (m Manifest) TakenFrom(storeDir string) bool {
	return strings.Contains(m.Restore+" ", " --store-dir "+input.ShellQuote(storeDir)+" ")
}
