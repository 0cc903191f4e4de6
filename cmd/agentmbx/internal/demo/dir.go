package demo

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// requiredSpace is what a demo wants to be free: two homes, a store and their logs,
// and what a relay keeps clear of.
const requiredSpace = 200 << 20

// makeDemoDir makes the demo's folder in tmp, for this user only. free says how
// many bytes a folder has room for.
func makeDemoDir(tmp string, free func(dir string) (int64, error)) (string, error) {
	dir, err := os.MkdirTemp(tmp, "agentmbx-demo-") // mode 0700
	if err != nil {
		var cause *fs.PathError
		if errors.As(err, &cause) {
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
