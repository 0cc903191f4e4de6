package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// bucketVolume is a volume with five different backups of 4 MiB, and spare bytes free beside them.
type bucketVolume struct {
	*Folder
	t       *testing.T
	paths   map[int]string
	hashes  map[int]string
	objects map[int]error // the result of reading each backup that the bucket lists
	listErr error
	reads   int
}

func newBucketVolume(t *testing.T, spare int64) *bucketVolume {
	const size, count = 4 * mib, 5
	v := &bucketVolume{Folder: fakeFolder(t, 7), t: t, paths: map[int]string{}, hashes: map[int]string{}, objects: map[int]error{}}
	for n := 1; n <= count; n++ {
		content := bytes.Repeat([]byte{byte(n)}, size)
		v.hashes[n], v.objects[n] = wire.HashHex(content), nil
		v.paths[n] = v.addFake(t, int64(n), func(m *Manifest) { m.Bytes, m.SHA256 = size, v.hashes[n] })
		backuptest.WriteFile(t, v.paths[n], content)
	}
	v.Free = func(string) (int64, error) { return spare + (count-int64(len(v.numbers())))*size, nil }
	return v
}

func (v *bucketVolume) numbers() []int64 {
	_, numbers := listed(v.t, v.Folder)
	return numbers
}

func (v *bucketVolume) name(n int) string { return filepath.Base(v.paths[n]) }

func (v *bucketVolume) reclaimer() *Reclaimer {
	return &Reclaimer{Folder: v.Folder, InBucket: func(context.Context) (map[string]func(context.Context) error, error) {
		copies := map[string]func(context.Context) error{}
		for n, err := range v.objects {
			copies[v.hashes[n]] = func(context.Context) error { v.reads++; return err }
		}
		return copies, v.listErr
	}}
}

// One copy of 4 MiB needs 40 MiB, and its goal is 72 MiB.
var smallBackup = Manifest{Bytes: 4 * mib}

func TestOnlyCopiesThatTheBucketReturnsAreDropped(t *testing.T) {
	outage := errors.New("the bucket is down")
	for _, c := range []struct {
		name  string
		spare int64
		setUp func(*bucketVolume, *Reclaimer)
		want  []int64
		fits  bool
	}{
		{"enough space", 72 * mib, nil, []int64{5, 4, 3, 2, 1}, true},
		{"the oldest go first", 64 * mib, nil, []int64{5, 4, 3}, true},
		{"never the newest", 24 * mib, nil, []int64{5}, true},
		{"dropping would not help", 20 * mib, nil, []int64{5, 4, 3, 2, 1}, false},
		{"not the source", 32 * mib, func(v *bucketVolume, r *Reclaimer) { r.Source = v.paths[1] }, []int64{5, 1}, true},
		{"not one in use", 32 * mib, func(v *bucketVolume, r *Reclaimer) {
			r.InUse = func(name string) bool { return name == v.name(2) }
		}, []int64{5, 2}, true},
		{"not a last copy", 32 * mib, func(v *bucketVolume, _ *Reclaimer) { delete(v.objects, 1) }, []int64{5, 1}, true},
		{"not for a damaged object", 32 * mib, func(v *bucketVolume, _ *Reclaimer) { v.objects[2] = ErrBad }, []int64{5, 2}, true},
		{"not if the reads fail", 32 * mib, func(v *bucketVolume, _ *Reclaimer) { v.objects[1] = outage }, []int64{5, 4, 3, 2, 1}, false},
		{"not if the listing fails", 32 * mib, func(v *bucketVolume, _ *Reclaimer) { v.listErr = outage }, []int64{5, 4, 3, 2, 1}, false},
		{"not without a bucket", 32 * mib, func(_ *bucketVolume, r *Reclaimer) { r.InBucket = nil }, []int64{5, 4, 3, 2, 1}, false},
	} {
		for _, dryRun := range []bool{false, true} {
			t.Run(fmt.Sprint(c.name, ", dry run ", dryRun), func(t *testing.T) {
				v := newBucketVolume(t, c.spare)
				r := v.reclaimer()
				if r.DryRun = dryRun; c.setUp != nil {
					c.setUp(v, r)
				}
				testkit.Equal(t, "fits", r.FreeForWork(t.Context(), v.Dir, smallBackup.Sizes()), c.fits)
				var gone []string
				for n := 1; n <= 5; n++ {
					if !slices.Contains(c.want, int64(n)) {
						gone = append(gone, v.paths[n])
					}
				}
				testkit.EqualSlices(t, "reported", r.Dropped(), gone)
				if dryRun {
					testkit.Equal(t, "backups", len(v.numbers()), 5)
				} else {
					testkit.EqualSlices(t, "backups", v.numbers(), c.want)
				}
				if v.reads < len(gone) {
					t.Errorf("dropped %d copies after %d reads", len(gone), v.reads)
				}
			})
		}
	}
}

// sizedSource is a store that can only report its size.
type sizedSource struct{ Source }

func (sizedSource) Size(context.Context) (store.Size, error) { return store.Size{Data: mib}, nil }

// After a lost volume, the first backup creates the folder.
func TestMissingFolderCausesNoWarning(t *testing.T) {
	var log testkit.Buffer
	f := fakeFolder(t, 7)
	f.Dir, f.Log = filepath.Join(f.Dir, "backups"), slog.New(slog.NewTextHandler(&log, nil))
	testkit.Must((&Reclaimer{Folder: f}).FreeForBackup(t.Context(), sizedSource{}))
	testkit.Equal(t, "log", log.String(), "")
}

func TestAdviceNamesBackupsBeforeALargerVolume(t *testing.T) {
	advise := func(v *bucketVolume, r *Reclaimer) string {
		r.FreeForWork(t.Context(), v.Dir, smallBackup.Sizes())
		return r.Explain(ErrNoSpace).Error()
	}
	t.Run("last copies", func(t *testing.T) {
		v := newBucketVolume(t, 36*mib)
		text := advise(v, &Reclaimer{Folder: v.Folder, Source: v.paths[1]})
		testkit.Equal(t, "advice", text, "not enough disk space; to make space, remove 2 older backups: agentmbx relay backups prune "+v.name(2)+" "+v.name(3))
		testkit.Must(v.RemoveNamed(t.Context(), strings.Fields(text[strings.Index(text, "prune ")+6:]), false))
		testkit.Equal(t, "fits afterwards", (&Reclaimer{Folder: v.Folder}).FreeForWork(t.Context(), v.Dir, smallBackup.Sizes()), true)
	})
	t.Run("only as many last copies as the others leave lacking", func(t *testing.T) {
		v := newBucketVolume(t, 31*mib)
		v.objects = map[int]error{3: nil, 4: nil}
		testkit.Contains(t, "advice", advise(v, v.reclaimer())+"$", "backups prune "+v.name(1)+" "+v.name(2)+"$")
	})
	t.Run("a larger volume", func(t *testing.T) {
		v := newBucketVolume(t, 20*mib)
		testkit.Equal(t, "advice", advise(v, v.reclaimer()), "not enough disk space; free up space, or enlarge the volume by 52 MiB")
	})
	t.Run("a damaged object", func(t *testing.T) {
		v := newBucketVolume(t, 38*mib)
		v.objects = map[int]error{1: ErrBad}
		testkit.Contains(t, "advice", advise(v, v.reclaimer()), "prune "+v.name(2)+" "+v.name(3)+"; keep "+v.name(1)+", because the copy in the bucket is damaged")
	})
	t.Run("an outage", func(t *testing.T) {
		v := newBucketVolume(t, 36*mib)
		v.listErr = errors.New("it is down")
		testkit.Contains(t, "advice", advise(v, v.reclaimer()), "local backups were kept because the bucket cannot be read (it is down)")
	})
	t.Run("a dry run", func(t *testing.T) {
		v := newBucketVolume(t, 24*mib)
		r := v.reclaimer()
		r.DryRun = true
		testkit.Contains(t, "advice", advise(v, r), "the restore itself first drops these local copies, which the bucket has too: "+v.name(1))
	})
}

func TestAdviceSparesWhatTheOperatorIsSaving(t *testing.T) {
	v := newBucketVolume(t, 0)
	dir := filepath.Join(v.StoreDir, rollback.FolderName)
	testkit.NoError(t, os.MkdirAll(dir, 0o700))
	const withMail, source, spare = "relay-20200101T000000Z-a.db", "relay-20210101T000000Z-b.db", "relay-20220101T000000Z-c.db"
	for _, name := range []string{withMail, source, spare} {
		backuptest.WriteFile(t, filepath.Join(dir, name), []byte("12345"))
	}
	testkit.Contains(t, "without mail", ReplacedNote(v.StoreDir)+"$", "backups prune --replaced$")
	testkit.NoError(t, rollback.WriteMailMark(filepath.Join(dir, withMail), 70))

	const keep = "; keep " + withMail + ": it may have the only copy of 70 queued items that a restore left out"
	testkit.Contains(t, "note", ReplacedNote(v.StoreDir), "prune --replaced "+spare+" "+source+keep)
	r := &Reclaimer{Folder: v.Folder, Source: filepath.Join(dir, source)}
	r.FreeForWork(t.Context(), v.StoreDir, smallBackup.Sizes())
	err := r.Explain(r.Explain(ExplainSpace(ErrNoSpace, v.StoreDir)))
	testkit.Equal(t, "error", ExplainSpace(err, v.StoreDir).Error(), "not enough disk space; free up space, or enlarge the volume by 72 MiB; "+
		"replaced stores from before restores or upgrades use 15 B: remove the spare ones with agentmbx relay backups prune --replaced "+spare+keep)

	testkit.NoError(t, ReplacedStore{Path: filepath.Join(dir, withMail)}.Remove())
	testkit.Equal(t, "files", len(testkit.Must(os.ReadDir(dir))), 2)
}

func TestRemoveNamedKeepsTheNewestGoodBackup(t *testing.T) {
	v := newBucketVolume(t, 0)
	remove := func(dryRun bool, names ...string) error {
		_, err := v.RemoveNamed(t.Context(), names, dryRun)
		return err
	}
	testkit.ErrorIs(t, "the newest", remove(false, v.name(1), v.name(5)), ErrRefused)
	testkit.ErrorIs(t, "a path", remove(false, v.name(1), v.paths[2]), fs.ErrNotExist)
	testkit.NoError(t, remove(true, v.name(1)))
	backuptest.WriteFile(t, v.paths[5], make([]byte, 4*mib))
	testkit.ErrorIs(t, "the newest good one", remove(false, v.name(4)), ErrRefused)
	testkit.EqualSlices(t, "after the refusals", v.numbers(), []int64{5, 4, 3, 2, 1})
	testkit.NoError(t, remove(false, v.name(5), v.name(2), v.name(2)))
	testkit.EqualSlices(t, "backups", v.numbers(), []int64{4, 3, 1})
}

// The manual's rule must cover the calculation, even for a store that has nothing but dedup rows.
func TestManualsVolumeSize(t *testing.T) {
	manual := strings.Join(strings.Fields(string(backuptest.ReadFile(t, "../docs/operate/backups.md"))), " ")
	testkit.Contains(t, "the manual", manual, "seven times the store's size plus 80 MiB. Without a bucket, add the store's size for each backup")
	const dedupRowBytes = 230
	for _, size := range []int64{mib, 43 * mib, 100 * mib, 5000 * mib} {
		for _, keep := range []int{0, 1, 7, 30} { // 0 stands for a bucket
			volume := (7+int64(keep))*size + 80*mib
			need := size + Device{Size: volume, HasStore: true}.SpaceForUndo(keep, new(Folder).ExpectedSizes(size, size/dedupRowBytes, Manifest{}), keep == 0)
			if need > volume || need < volume-size-80*mib {
				t.Errorf("%d backups of %d MiB: the manual says %d MiB, but %d MiB are needed", keep, size/mib, volume/mib, need/mib)
			}
		}
	}
}
