package worker

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/moby/sys/mountinfo"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// ErrKeysInFolder is the refusal to run commands in a folder that contains the host's keys.
var ErrKeysInFolder = errors.New("the working folder contains this host's keys, which a task could make the command reveal")

// CheckFolder returns an error unless commands may run in the folder that is now at w.Dir.
func (w *Worker) CheckFolder() error {
	folder, err := os.Stat(w.Dir + "/.") // also fails for a file, and for a folder that cannot be entered
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return fmt.Errorf("cannot enter the working folder %s: %w", w.Dir, pathErr.Err)
	}
	if err != nil || w.AllowKeysInFolder {
		return err
	}
	switch keys, err := findInFolder(folder, filepath.Join(w.Home, hostdir.KeysFile)); {
	case err != nil:
		return fmt.Errorf("check whether the working folder contains this host's keys: %w", err)
	case keys != "":
		return errkind.Refused(fmt.Errorf("%w (%s is in %s): start the worker in a folder of its own, or pass --allow-keys-in-folder",
			ErrKeysInFolder, keys, w.Dir))
	}
	return nil
}

// findInFolder returns a path of file that leads through folder, or "" if it has none. It does not
// search the folder, which may be huge, so it finds no copy, and no link that is not on file's path.
func findInFolder(folder fs.FileInfo, file string) (string, error) {
	paths, err := listPaths(file)
	if err != nil {
		return "", err
	}
	for _, path := range paths {
		for below, dir := path, filepath.Dir(path); dir != below; below, dir = dir, filepath.Dir(dir) {
			parent, err := os.Stat(dir)
			if err != nil {
				return "", err
			}
			if os.SameFile(parent, folder) {
				return path, nil
			}
		}
	}
	return "", nil
}

// listPaths returns the paths of a file: as it is named, without symbolic links, and through other mounts.
func listPaths(file string) ([]string, error) {
	dir, errDir := filepath.EvalSymlinks(filepath.Dir(file))
	target, errTarget := filepath.EvalSymlinks(file) // a mounted secret is a link
	info, errInfo := os.Stat(file)
	mounts, errMounts := listMounts()
	if err := errors.Join(errDir, errTarget, errInfo, errMounts); err != nil {
		return nil, err
	}
	paths := slices.Compact([]string{file, filepath.Join(dir, filepath.Base(file)), target})
	for _, path := range mountedPaths(mounts, target) {
		other, unreachable := os.Stat(path) // another mount may hide it
		if unreachable == nil && os.SameFile(other, info) && !slices.Contains(paths, path) {
			paths = append(paths, path)
		}
	}
	return paths, nil
}

// listMounts returns nothing on a system without bind mounts, or without /proc.
func listMounts() ([]*mountinfo.Info, error) {
	if runtime.GOOS != "linux" {
		return nil, nil
	}
	mounts, err := mountinfo.GetMounts(nil)
	return mounts, ignoreMissing(err)
}

// mountedPaths returns where each mount of a file's file system would show it. A container often has
// one folder of its machine as the working folder, and a part of that as the host's folder.
func mountedPaths(mounts []*mountinfo.Info, file string) (paths []string) {
	for _, from := range mounts {
		inFileSystem, ok := rebase(file, from.Mountpoint, from.Root)
		if !ok {
			continue
		}
		for _, to := range mounts {
			path, ok := rebase(inFileSystem, to.Root, to.Mountpoint)
			if ok && to.Major == from.Major && to.Minor == from.Minor {
				paths = append(paths, path)
			}
		}
	}
	return paths
}

// rebase replaces the prefix from of a path with to. It reports false if path does not start with from.
func rebase(path, from, to string) (string, bool) {
	rest, unrelated := filepath.Rel(from, path)
	return filepath.Join(to, rest), unrelated == nil && filepath.IsLocal(rest)
}
