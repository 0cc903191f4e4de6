package service

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// uploadRig is an uploadSet on a disk whose free space the test sets.
type uploadRig struct {
	*uploadSet
	t           *testing.T
	free        atomic.Int64
	backupWaits atomic.Bool
}

func newUploadRig(t *testing.T) *uploadRig {
	r := &uploadRig{t: t}
	r.free.Store(1 << 40)
	folder := &backup.Folder{StoreDir: t.TempDir(), Free: func(string) (int64, error) { return r.free.Load(), nil }}
	r.uploadSet = newUploadSet(folder, slog.New(slog.DiscardHandler), r.backupWaits.Load)
	r.life = 2 * uploadIdle // the claim polls the disk meanwhile
	t.Cleanup(r.close)
	return r
}

// send begins the upload of content, and writes its first n bytes.
func (r *uploadRig) send(content string, n int) string {
	r.t.Helper()
	a := admin.UploadAction{Name: "copy.db", Bytes: int64(len(content)), SHA256: fmt.Sprintf("%x", sha256.Sum256([]byte(content)))}
	state, _, err := r.begin(a, func() {})
	testkit.NoError(r.t, err)
	_, err = r.write(state.ID, 0, []byte(content[:n]))
	testkit.NoError(r.t, err)
	return state.ID
}

// wantFiles also checks that the space is claimed for exactly as long as there are files.
func (r *uploadRig) wantFiles(n int) {
	r.t.Helper()
	synctest.Wait()
	testkit.Equal(r.t, "uploads on the disk", len(testkit.Must(os.ReadDir(r.folder.StoreDir))), n)
	testkit.Equal(r.t, "their space is claimed", r.folder.ScratchClaimed(), n > 0)
}

func TestAnUnusedUploadIsRemoved(t *testing.T) {
	testkit.RequireLinux(t, "a process sees its own claim only there")
	for _, tt := range []struct {
		name  string
		event func(r *uploadRig)
		left  int
		want  error
	}{
		{"abandoned", func(r *uploadRig) { <-time.After(r.life) }, 0, errkind.ErrNotFound},
		{"a backup needs the space", func(r *uploadRig) { r.backupWaits.Store(true); <-time.After(uploadIdle) }, 0, errkind.ErrNotFound},
		{"the relay stops", func(r *uploadRig) { r.close() }, 0, errkind.ErrNotFound},
		{"replaced", func(r *uploadRig) { r.send("another", 1) }, 1, errkind.ErrRefused},
		{"mail needs the space", func(r *uploadRig) { r.free.Store(0); <-time.After(time.Second) }, 0, backup.ErrNoSpace},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newUploadRig(t)
			id := r.send("content", 1)
			<-time.After(r.life - time.Second)
			testkit.Equal(t, "the continued upload", r.send("content", 2), id)
			<-time.After(2 * time.Second)
			r.wantFiles(1)
			tt.event(r)
			r.wantFiles(tt.left)
			if _, err := r.write(id, 2, []byte("n")); !errors.Is(err, tt.want) {
				t.Errorf("%s: got %v; want %v", tt.name, err, tt.want)
			}
		})
	}
}

func TestAnUploadLastsUntilItsLastUserHasEnded(t *testing.T) {
	testkit.RequireLinux(t, "a process sees its own claim only there")
	synctest.Test(t, func(t *testing.T) {
		r := newUploadRig(t)
		if _, err := r.take(r.send("content", 6)); !errors.Is(err, errkind.ErrRefused) {
			t.Errorf("an incomplete upload: got %v; want a refusal", err)
		}
		id := r.send("content", 7)
		first, second := testkit.Must(r.take(id)), testkit.Must(r.take(id))
		r.send("another", 1)
		r.close()
		<-time.After(r.life)
		first.release()
		first.release()
		r.wantFiles(1)
		testkit.Equal(t, "the file", string(testkit.Must(os.ReadFile(second.path))), "content")
		second.release()
		r.wantFiles(0)
	})
}
