package backup

import (
	"os"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
)

// Sizes are the bytes of disk space that a backup takes, and that work on it takes.
type Sizes struct {
	Stored int64 // its file
	Plain  int64 // its SQLite file, which a verification, a drill or a restore writes; at least Stored
	Sort   int64 // the temporary files of its verification
}

// largestSize exceeds any disk. Sizes from untrusted input are cut to it, so that no sum overflows.
const largestSize = 1 << 58

func newSizes(stored, plain, sort int64) Sizes {
	plain = min(max(plain, stored), largestSize)
	return Sizes{Stored: min(stored, plain), Plain: plain, Sort: min(sort, plain)}
}

// WithDownload returns the space for working on a backup that must first be downloaded or received.
func (s Sizes) WithDownload() Sizes {
	s.Plain += s.Stored
	return s
}

// Sizes returns the sizes of the backup that m describes.
func (m Manifest) Sizes() Sizes { return newSizes(m.Bytes, m.PlainBytes, m.SortBytes) }

// SizesOfUpload returns the sizes of a file of the given size, according to its manifest, which
// may be empty.
func SizesOfUpload(size int64, manifest []byte) Sizes {
	m, _ := parseManifest(manifest) // the file's verification reports an invalid one
	return newSizes(size, m.PlainBytes, 0)
}

// SizesOf returns the sizes of the backup at path. It takes the size of a compressed one from
// the file itself, because the manifest may be missing or wrong.
//
// A file that cannot be read or decrypted counts as uncompressed. The work that follows fails for
// the same reason before it writes anything, and reports it.
func SizesOf(path string, ids []age.Identity) Sizes {
	info, err := os.Stat(path)
	if err != nil {
		return Sizes{}
	}
	m, _ := ReadManifest(path)
	return newSizes(info.Size(), declaredSize(path, ids, m), m.SortBytes)
}

// declaredSize returns the size of the SQLite file in a compressed backup, or 0.
func declaredSize(path string, ids []age.Identity, m Manifest) int64 {
	if len(ids) == 0 {
		return 0
	}
	file, _, err := fileio.OpenRegular(path)
	if err != nil {
		return 0
	}
	defer file.Close()
	plain, err := fileio.Decrypt(file, ids, m.PlainBytes)
	if err != nil {
		return 0
	}
	return plain.Size
}
