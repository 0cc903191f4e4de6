package backup

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// compressedBackup is a compressed backup of a filled store.
type compressedBackup struct {
	Manifest
	folder *Folder
	id     *age.X25519Identity
	frame  []byte // after decryption
	plain  []byte
}

// takeCompressed reads the backup with the libraries alone, as the age and zstd tools would.
func takeCompressed(t *testing.T, file string) compressedBackup {
	t.Helper()
	s := backuptest.FilledStore(t, t.TempDir())
	b := compressedBackup{folder: folderOf(t, s), id: backuptest.NewIdentity(t)}
	b.folder.Recipients, b.folder.Compress = []age.Recipient{b.id.Recipient()}, true
	b.Manifest = testkit.Must(b.folder.Create(t.Context(), s, file, nil))
	b.frame = testkit.Must(io.ReadAll(testkit.Must(age.Decrypt(bytes.NewReader(backuptest.ReadFile(t, b.File)), b.id))))
	decoder := testkit.Must(zstd.NewReader(nil))
	defer decoder.Close()
	b.plain = testkit.Must(decoder.DecodeAll(b.frame, nil))
	return b
}

// writeEncrypted returns a new backup without a manifest, with this content.
func (b compressedBackup) writeEncrypted(t *testing.T, content []byte) string {
	var file bytes.Buffer
	w := testkit.Must(age.Encrypt(&file, b.id.Recipient()))
	testkit.Must(w.Write(content))
	testkit.Succeeds(t, "encrypt", w.Close())
	path := filepath.Join(t.TempDir(), "backup.db.age")
	backuptest.WriteFile(t, path, file.Bytes())
	return path
}

func (b compressedBackup) verify(t *testing.T, path string) (Report, error) {
	scratch := t.TempDir()
	defer func() { testkit.EqualSlices(t, "scratch files", backuptest.NamesIn(t, scratch), nil) }()
	return Verify(t.Context(), path, VerifyOptions{Key: backuptest.RelayKey, Identities: []age.Identity{b.id}, Scratch: scratch})
}

func TestCompressedBackupKeepsItsNameAndManifest(t *testing.T) {
	for _, file := range []string{"", t.TempDir() + "/"} {
		b := takeCompressed(t, file)
		var header zstd.Header
		testkit.Succeeds(t, "decode the frame's header", header.Decode(b.frame))
		testkit.Equal(t, "declared size", header.FrameContentSize, uint64(len(b.plain)))
		testkit.Equal(t, "plain_bytes", b.PlainBytes, int64(len(b.plain)))
		testkit.Equal(t, "plain_sha256", b.PlainSHA256, wire.HashHex(b.plain))
		testkit.Equal(t, "sha256", b.SHA256, wire.HashHex(backuptest.ReadFile(t, b.File)))
		if b.V != 1 || !b.Compressed() || !strings.HasSuffix(b.File, ".db.age") || !bytes.HasPrefix(b.plain, []byte("SQLite format 3")) {
			t.Errorf("got %+v; want version 1, and a compressed SQLite file named .db.age", b.Manifest)
		}
		want := Sizes{Stored: b.Bytes, Plain: b.PlainBytes}
		testkit.Equal(t, "sizes by the manifest", b.Sizes(), want)
		for _, path := range []string{b.File, b.writeEncrypted(t, b.frame)} {
			testkit.Equal(t, "sizes", SizesOf(path, []age.Identity{b.id}), want)
			if report, err := b.verify(t, path); err != nil || !report.Good {
				t.Errorf("%s: got %+v, %v; want it good", path, report, err)
			}
		}
	}
}

// The file is stored data of 0.13.0, so it must never be generated again.
func TestStoredCompressedBackupOpens(t *testing.T) {
	ids := testkit.Must(ParseIdentities("identity.txt", backuptest.ReadFile(t, "testdata/compressed/identity.txt")))
	report, err := Verify(t.Context(), "testdata/compressed/backup.db.age", VerifyOptions{Identities: ids, Scratch: t.TempDir()})
	if err != nil || !report.Good || !report.Receipt.Compressed() || report.Totals.Enrolments != 10 {
		t.Errorf("got %+v, %v; want a good, compressed backup of 10 hosts", report, err)
	}
}

func TestUnencryptedBackupIsNeverCompressed(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	f.Compress = true
	if m := takeBackup(t, f, s); m.Compressed() || !bytes.HasPrefix(backuptest.ReadFile(t, m.File), []byte("SQLite format 3")) {
		t.Errorf("got %+v; want an SQLite file", m)
	}
}

// Each of these files expands to at least 256 GiB, or needs a window of 2 GiB.
func TestBackupThatExpandsWithoutEndIsRefused(t *testing.T) {
	b := takeCompressed(t, "")
	const tebibyte = 1 << 40
	start := b.plain[:4096]
	size := uint64(len(b.plain))
	endless := backuptest.EndlessFrame(nil, 0, backuptest.SmallWindow)
	for name, c := range map[string]struct {
		content []byte
		says    string
	}{
		"no declared size":             {backuptest.EndlessFrame(start, 0, backuptest.SmallWindow), "declares no size"},
		"more than it declares":        {backuptest.EndlessFrame(start, size, backuptest.SmallWindow), zstd.ErrFrameSizeExceeded.Error()},
		"only zeros":                   {backuptest.EndlessFrame(nil, tebibyte, backuptest.SmallWindow), "no SQLite database of that size"},
		"zeros after a small database": {backuptest.EndlessFrame(start, tebibyte, backuptest.SmallWindow), "no SQLite database of that size"},
		"a second frame":               {slices.Concat(b.frame, endless), "expands beyond"},
		"a huge window":                {backuptest.EndlessFrame(start, size, backuptest.HugeWindow), "exceed"},
	} {
		t.Run(name, func(t *testing.T) {
			path := b.writeEncrypted(t, c.content)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			report, err := b.verify(t, path)
			runtime.ReadMemStats(&after)
			if err != nil || failedChecks(report) != CheckDecrypt || !strings.Contains(report.Damage(), c.says) {
				t.Errorf("got %+v, %v; want damage with %q", report, err, c.says)
			}
			if used := after.TotalAlloc - before.TotalAlloc; used > 32*mib {
				t.Errorf("got %d MiB of allocations; want at most 32", used/mib)
			}
		})
	}

	huge := b.writeEncrypted(t, backuptest.EndlessFrame(backuptest.WithSize(start, 8*tebibyte), 8*tebibyte, backuptest.SmallWindow))
	if report, err := b.verify(t, huge); !errors.Is(err, ErrNoSpace) || report.Damage() != "" {
		t.Errorf("a database of 8 TiB: got %+v, %v; want ErrNoSpace", report, err)
	}
	m := b.Manifest
	file := backuptest.ReadFile(t, huge)
	m.Bytes, m.SHA256 = int64(len(file)), wire.HashHex(file)
	backuptest.WriteFile(t, huge+manifestSuffix, testkit.Must(m.encode()))
	if report, err := b.verify(t, huge); err != nil || !strings.Contains(report.Damage(), "the manifest says") {
		t.Errorf("the same with the manifest of a small one: got %+v, %v; want damage", report, err)
	}
	testkit.Equal(t, "space to free for it", SizesOf(huge, []age.Identity{b.id}).Plain, m.Bytes)
}

func TestDamagedFrameIsDamage(t *testing.T) {
	b := takeCompressed(t, "")
	flipped := bytes.Clone(b.frame)
	flipped[len(flipped)-1]++
	for name, content := range map[string][]byte{
		"only the magic number": b.frame[:4],
		"cut off":               b.frame[:len(b.frame)/2],
		"a wrong checksum":      flipped,
		"bytes after its end":   slices.Concat(b.frame, []byte("extra")),
	} {
		if report, err := b.verify(t, b.writeEncrypted(t, content)); err != nil || failedChecks(report) != CheckDecrypt || report.Damage() == "" {
			t.Errorf("%s: got %+v, %v; want damage", name, report, err)
		}
	}
}

// The relay may have no identity, so it must notice while it writes that a restore would get other bytes.
func TestCompressionIsChecked(t *testing.T) {
	b := takeCompressed(t, "")
	changed := bytes.Clone(b.plain)
	changed[len(changed)/2]++
	for name, content := range map[string][]byte{"other bytes": changed, "no database": make([]byte, 3*mib)} {
		path := filepath.Join(t.TempDir(), "backup")
		backuptest.WriteFile(t, path, content)
		e := encryption{recipients: b.folder.Recipients, compress: true, sum: b.PlainSHA256, progress: func(int64, int64) {}}
		_, err := e.encryptFile(t.Context(), path, path)
		if _, statErr := os.Stat(path); err == nil || statErr == nil {
			t.Errorf("%s: got %v and %v; want an error and no file", name, err, statErr)
		}
	}
}

func TestVerifyingACompressedBackupLeavesSpaceForMail(t *testing.T) {
	const diskMiB = 20
	scratch := testkit.SmallVolume(t, diskMiB)
	b := takeCompressed(t, "")
	free, disk, err := b.folder.freeSpace(scratch)
	testkit.Succeeds(t, "measure the volume", err)
	for _, c := range []struct {
		left int64
		want error
	}{{b.PlainBytes + space.Reserved(disk) + 64<<10, nil}, {b.PlainBytes + space.Reserved(disk) - 64<<10, ErrNoSpace}} {
		backuptest.WriteFile(t, filepath.Join(scratch, "filler"), make([]byte, free-c.left))
		_, err := Verify(t.Context(), b.File, VerifyOptions{Identities: []age.Identity{b.id}, Scratch: scratch})
		if !errors.Is(err, c.want) {
			t.Errorf("with %d bytes free: got %v; want %v", c.left, err, c.want)
		}
	}
	t.Setenv("TMPDIR", scratch) // as on a machine that only downloads backups
	_, err = Verify(t.Context(), b.File, VerifyOptions{Identities: []age.Identity{b.id}})
	testkit.Succeeds(t, "verify in the system's temporary folder", err)
}

// These backups take 4 MiB and expand to 12. A drill then needs 48 MiB, and prune aims for 80 MiB.
func TestPruneLeavesSpaceToDecompress(t *testing.T) {
	f := volume(t, 5, 4*mib, 92*mib, func(m *Manifest) { m.Encrypted, m.PlainBytes, m.PlainSHA256 = true, 12*mib, m.SHA256 })
	testkit.Must(f.Prune(t.Context()))
	list, numbers := listed(t, f)
	testkit.EqualSlices(t, "backups", numbers, []int64{5, 4, 3})
	testkit.Equal(t, "shortfall", f.Shortfall(list), Shortfall{Fit: 3, Keep: 7})
}

func TestForecastOfCompressedBackups(t *testing.T) {
	recipients := []age.Recipient{backuptest.NewIdentity(t).Recipient()}
	shrunkTo := func(bytes int64) Manifest { return Manifest{Encrypted: true, Bytes: bytes, PlainBytes: 100} }
	for name, c := range map[string]struct {
		folder Folder
		newest Manifest
		stored int64
	}{
		"turned off":               {Folder{Recipients: recipients}, shrunkTo(50), 1000},
		"not encrypted":            {Folder{Compress: true}, shrunkTo(50), 1000},
		"no backup yet":            {Folder{Recipients: recipients, Compress: true}, Manifest{}, 400},
		"a nearly empty store":     {Folder{Recipients: recipients, Compress: true}, shrunkTo(3), 400},
		"mail that shrinks little": {Folder{Recipients: recipients, Compress: true}, shrunkTo(75), 750},
	} {
		testkit.Equal(t, name, c.folder.ExpectedSizes(1000, 0, c.newest), Sizes{Stored: c.stored, Plain: 1000})
	}
	sizes, reserve := Sizes{Stored: 400, Plain: 1000}, space.Reserved(0)
	all, least := Device{}.SpaceFor(7, sizes)
	testkit.EqualSlices(t, "space on a separate device", []int64{all, least}, []int64{6*400 + 1000 + reserve, 400 + 1000 + reserve})
}

// A frame that is read without an error has exactly the size that it declares.
func FuzzDecompress(f *testing.F) {
	page := backuptest.WithSize(append([]byte("SQLite format 3\x00\x02\x00"), make([]byte, 494)...), 512)
	var frame bytes.Buffer
	w := testkit.Must(fileio.Compress(&frame, int64(len(page))))
	testkit.Must(w.Write(page))
	testkit.Succeeds(f, "compress", w.Close())
	f.Add(frame.Bytes())
	f.Add(bytes.Repeat(frame.Bytes(), 2))
	f.Add(backuptest.EndlessFrame(page, 512, backuptest.SmallWindow)[:600])
	f.Fuzz(func(t *testing.T, frame []byte) {
		plain, err := fileio.Decompress(bytes.NewReader(frame))
		if err != nil || plain.Size > 64*mib {
			return
		}
		n, err := io.Copy(io.Discard, plain)
		if n > plain.Size {
			t.Fatalf("got %d bytes; want at most %d", n, plain.Size)
		}
		if err == nil {
			testkit.Equal(t, "bytes", n, plain.Size)
		}
	})
}
