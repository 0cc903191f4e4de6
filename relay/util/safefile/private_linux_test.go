package safefile

import (
	"io/fs"
	"os"
	"slices"
	"syscall"
	"testing"
)

// fileInfo describes a file of any group, which only root could create.
type fileInfo struct {
	fs.FileInfo
	mode fs.FileMode
	gid  int
}

func (f fileInfo) Mode() fs.FileMode { return f.mode }
func (f fileInfo) IsDir() bool       { return f.mode.IsDir() }
func (f fileInfo) Sys() any          { return &syscall.Stat_t{Gid: uint32(f.gid)} }

func TestPrivate(t *testing.T) {
	groups, err := os.Getgroups()
	if err != nil {
		t.Fatal(err)
	}
	groups = append(groups, os.Getegid())
	const setgid = fs.ModeDir | fs.ModeSetgid
	for _, tt := range []struct {
		modes        []fs.FileMode
		own, foreign bool
	}{
		{[]fs.FileMode{0o400, 0o600, fs.ModeDir | 0o700}, true, true},
		{[]fs.FileMode{0o440, 0o640, 0o660, setgid | 0o770, setgid | 0o775}, true, false},
		{[]fs.FileMode{0o444, 0o604, 0o662, 0o620, fs.ModeDir | 0o770, setgid | 0o777}, false, false},
	} {
		for _, mode := range tt.modes {
			for _, gid := range groups {
				if got := Private(fileInfo{mode: mode, gid: gid}); got != tt.own {
					t.Errorf("%v, own group %d: got %v; want %v", mode, gid, got, tt.own)
				}
			}
			if got := Private(fileInfo{mode: mode, gid: slices.Max(groups) + 1}); got != tt.foreign {
				t.Errorf("%v, foreign group: got %v; want %v", mode, got, tt.foreign)
			}
		}
	}
}
