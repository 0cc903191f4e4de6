package demo

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// requiredSpace is the free disk space needed for two hosts, a store, their logs and the
// relay's reserve.
const requiredSpace = 200 << 20

// makeDemoDir creates a private folder in tmp and checks its free space, which free returns
// in bytes.
func makeDemoDir(tmp string, free func(dir string) (int64, error)) (string, error) {
	dir, err := os.MkdirTemp(tmp, "agentmbx-demo-") // mode 0700
	if err != nil {
		if cause, ok := errors.AsType[*fs.PathError](err); ok {
			err = cause.Err
		}
		return "", fmt.Errorf("cannot create a folder in %s (%w): set TMPDIR to a writable folder with %d MB free", tmp, err, requiredSpace>>20)
	}
	if n, err := free(dir); err == nil && n < requiredSpace {
		err = fmt.Errorf("%s has %d MB free, but the demo needs %d MB: free some space, or set TMPDIR to another folder", tmp, n>>20, requiredSpace>>20)
		return "", errors.Join(err, os.Remove(dir))
	}
	return dir, nil
}
