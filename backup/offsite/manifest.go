package offsite

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/backup"
)

const (
	manifestSuffix = ".json"
	maxManifest    = 64 << 10
	maxMembers     = 1000 // of a signed document
	signatureField = "signature"

	// The prefixes keep a signature from being valid for another kind of message.
	manifestContext = "agentmbx off-site manifest v1\n"
	recordContext   = "agentmbx off-site access record v1\n"
	writerContext   = "agentmbx off-site writer v1\n"
)

// signedManifest extends the manifest of a local backup, so that a backup and its manifest
// can be downloaded with any tool and restored as files.
type signedManifest struct {
	backup.Manifest
	// StoreCreated tells apart stores that were started with the same key.
	StoreCreated time.Time `json:"store_created"`
	Problem      string    `json:"problem,omitempty"` // why a later check failed
	Writer       string    `json:"writer,omitempty"`
}

func (m signedManifest) objectName() string {
	name := fmt.Sprintf("relay-%s-%06d.db", m.At.UTC().Format("20060102T150405Z"), m.N)
	if m.Encrypted {
		name += ".age"
	}
	return name
}

// numberOf returns the number in a name that matches backupName.
func numberOf(name string) int64 {
	n, _ := strconv.ParseInt(backupName().FindStringSubmatch(name)[1], 10, 64) // the pattern matches only digits
	return n
}

func (f *Folder) describeBackup(name string, signed readResult[signedObject], sizes map[string]int64) Backup {
	b := Backup{Name: name, manifest: signed.value.raw, readErr: signed.err}
	b.Path = f.at.join(name).String()
	m, err := signed.value.manifest, signed.value.damage
	if _, signedName := (Location{Key: m.File}).split(); err == nil && signedName != name {
		err = errors.New("belongs to another backup")
	} else if b.readErr != nil {
		err = fmt.Errorf("cannot be read: %w", b.readErr)
		b.Receipt.At, _ = time.Parse("20060102T150405Z", strings.Split(name, "-")[1]) // zero if it is no date
	}
	if err != nil {
		b.Receipt.File, b.Problem = b.Path, "its manifest "+err.Error()
		b.Receipt.N = numberOf(name)
		return b
	}
	b.Receipt, b.StoreCreated, b.Ours = m.Manifest, m.StoreCreated, true
	b.Receipt.StoreCreated = m.StoreCreated // the two share a JSON name, so only the outer one is decoded
	b.origin = origin{writer: m.Writer, number: numbers{Backup: m.N}}
	switch size, ok := sizes[name]; {
	case !ok:
		b.Problem = "its object is missing"
	case size != m.Bytes:
		b.Problem = fmt.Sprintf("it has %d bytes, its manifest says %d", size, m.Bytes)
	case !m.Verified:
		b.Problem = cmp.Or(m.Problem, "not verified")
	default:
		b.Verified = true
	}
	return b
}
