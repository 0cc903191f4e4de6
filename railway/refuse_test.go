package railway_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// volumeOf returns a platform whose volume is a new folder.
func volumeOf(t *testing.T) (p railway.Platform, dir string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "data")
	mkdir(t, dir)
	return railway.Platform{Volume: dir, VolumeName: "relay-volume"}, dir
}

func mkdir(t *testing.T, dir string) {
	t.Helper()
	testkit.NoError(t, os.MkdirAll(dir, 0o700))
}

func link(t *testing.T, to, at string) {
	t.Helper()
	testkit.NoError(t, os.Symlink(to, at))
}

func TestRefuse(t *testing.T) {
	tests := []struct {
		name string
		// make prepares the files and returns the Start to check.
		make func(t *testing.T, p *railway.Platform, dir string) railway.Start
		want string // "" if the start is allowed
	}{
		{"a store is there", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			return railway.Start{StoreDir: dir, Exists: true}
		}, ""},
		{"a store in a folder of the volume", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			mkdir(t, dir+"/a/b")
			return railway.Start{StoreDir: dir + "/a/b", Exists: true}
		}, ""},
		{"a folder to come", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			return railway.Start{StoreDir: dir + "/a/b", Init: true}
		}, ""},
		{"a link within the volume", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			mkdir(t, dir+"/real")
			link(t, "real", dir+"/store")
			return railway.Start{StoreDir: dir + "/store", Init: true}
		}, ""},
		{"a volume reached by a link", func(t *testing.T, p *railway.Platform, dir string) railway.Start {
			link(t, dir, dir+"-link")
			p.Volume = dir + "-link"
			return railway.Start{StoreDir: dir + "/store", Init: true}
		}, ""},
		{"empty, restore", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			return railway.Start{StoreDir: dir, Restore: true}
		}, ""},
		{"empty, cut off: the store says so", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			return railway.Start{StoreDir: dir, CutOff: true}
		}, ""},
		{"empty", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			return railway.Start{StoreDir: dir}
		}, "there is no store in $DIR, which is empty; if this is the first start, set MBX_RELAY_INIT=1"},
		{"only lost+found", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			mkdir(t, dir+"/lost+found")
			return railway.Start{StoreDir: dir}
		}, "which is empty"},
		{"something else", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			for _, n := range []string{"lost+found", "pgdata", "bad\x1bname\n"} {
				mkdir(t, filepath.Join(dir, n))
			}
			return railway.Start{StoreDir: dir}
		}, `which contains "bad\x1bname\n", "pgdata"; if`},
		{"a folder to come, not asked for", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			return railway.Start{StoreDir: dir + "/store"}
		}, "which does not exist yet"},
		{"no volume", func(t *testing.T, p *railway.Platform, dir string) railway.Start {
			p.Volume = ""
			return railway.Start{StoreDir: dir, Exists: true, Init: true}
		}, "has no volume: the next deploy would delete a store in $DIR; attach a volume"},
		{"a mount path that is none", func(t *testing.T, p *railway.Platform, dir string) railway.Start {
			*p, _ = railway.Detect(from(map[string]string{"RAILWAY_VOLUME_MOUNT_PATH": "data"}))
			return railway.Start{StoreDir: dir, Exists: true, Init: true}
		}, "RAILWAY_VOLUME_MOUNT_PATH is not an absolute path"},
		{"volume not there", func(t *testing.T, p *railway.Platform, dir string) railway.Start {
			p.Volume = dir + "/none"
			return railway.Start{StoreDir: dir + "/none", Init: true}
		}, "the volume $DIR/none (relay-volume) does not exist"},
		{"volume is a file", func(t *testing.T, p *railway.Platform, dir string) railway.Start {
			p.Volume = dir + "/file"
			testkit.NoError(t, os.WriteFile(p.Volume, nil, 0o600))
			return railway.Start{StoreDir: p.Volume, Init: true}
		}, "is not a folder"},
		{"a folder beside it of the same beginning", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			mkdir(t, dir+"2")
			return railway.Start{StoreDir: dir + "2", Exists: true, Init: true}
		}, "$DIR2 is not in the volume $DIR"},
		{"out by dots", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			return railway.Start{StoreDir: dir + "/../elsewhere", Init: true}
		}, "is not in the volume"},
		{"out by a link", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			mkdir(t, dir+"-out")
			link(t, dir+"-out", dir+"/store")
			return railway.Start{StoreDir: dir + "/store/deep", Init: true}
		}, "is not in the volume"},
		{"a link to nowhere", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			link(t, dir+"-gone", dir+"/store")
			return railway.Start{StoreDir: dir + "/store", Init: true}
		}, "cannot be resolved"},
		{"a ring of links", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			link(t, "b", dir+"/a")
			link(t, "a", dir+"/b")
			return railway.Start{StoreDir: dir + "/a", Init: true}
		}, "cannot be resolved"},
		{"a folder above the volume", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			return railway.Start{StoreDir: filepath.Dir(dir), Exists: true}
		}, "is not in the volume"},
		{"a name that begins with dots is a name", func(t *testing.T, _ *railway.Platform, dir string) railway.Start {
			return railway.Start{StoreDir: dir + "/..store", Init: true}
		}, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			p, dir := volumeOf(t)
			err := p.CheckStart(tt.make(t, &p, dir))
			want := strings.ReplaceAll(tt.want, "$DIR", dir)
			if (err == nil) != (want == "") {
				t.Fatalf("got %v; want %q", err, want)
			}
			if err == nil {
				return
			}
			if !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
				t.Errorf("got %v; want %q", err, want)
			}
			var r *railway.Refusal
			if !errors.As(err, &r) || r.What == "" || r.Fix == "" {
				t.Errorf("got %#v; want what it is and what to do", err)
			}
		})
	}
}

// The refusal explains that the volume is not writable or is mounted read-only.
func TestRefuseNotWritable(t *testing.T) {
	if os.Getuid() != 0 {
		p, dir := volumeOf(t)
		testkit.NoError(t, os.Chmod(dir, 0o500))
		t.Cleanup(func() { _ = os.Chmod(dir, 0o700) })
		err := p.CheckStart(railway.Start{StoreDir: dir, Init: true})
		if err == nil || !strings.Contains(err.Error(), "mode dr-x------") || !strings.Contains(err.Error(), "RAILWAY_RUN_UID=0") {
			t.Errorf("got %v; want owner, mode and what to set", err)
		}
		return
	}
	dir := testkit.ReadOnlyVolume(t)
	p := railway.Platform{Volume: dir, VolumeName: "relay-volume"}
	if !railway.InspectFolder(dir).Mount {
		t.Error("got a folder; want it to be a mount")
	}
	err := p.CheckStart(railway.Start{StoreDir: dir, Exists: true})
	if err == nil || !strings.Contains(err.Error(), "is mounted read-only") {
		t.Errorf("got %v; want that it is read-only", err)
	}
	if railway.InspectFolder(filepath.Dir(dir)).Mount {
		t.Error("got a mount; want a folder")
	}
}
