package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// isLocalFile reports whether name, which a command got for a remote relay, is a file on this
// machine. A path that this user may not look up can only mean the relay's file. Any other failure,
// as of a disk, counts as a file, so that reading it reports the cause.
func isLocalFile(name string) bool {
	if name == "" || offsite.IsURL(name) {
		return false
	}
	info, err := os.Lstat(name)
	if err == nil {
		return !info.IsDir()
	}
	return !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) && !errors.Is(err, fs.ErrPermission)
}

// identityToSend returns the text of an identity file for a remote relay. It returns nil if this
// machine has no such file, and the relay then reads its own.
func identityToSend(path string) ([]byte, error) {
	if !isLocalFile(path) {
		return nil, nil
	}
	text, err := readIdentityFile(path)
	return []byte(text), errkind.Usage(err)
}

// withUploadAdvice runs use, which takes name for a file of the remote relay. If this machine has
// such a file, it prints a note, and adds the flag to the error of a relay that has none.
func withUploadAdvice(e cmdutil.Streams, name string, use func() error) error {
	if !isLocalFile(name) {
		return use()
	}
	fmt.Fprintln(e.Err, "note: FILE names a file on the remote relay's machine, unless you add --upload")
	err := use()
	if errors.Is(err, errkind.ErrNotFound) {
		return fmt.Errorf("%w; to send the file on this machine, add --upload", err)
	}
	return err
}

// checkSameAsLocal refuses a remote relay's result for name, whose file has the SHA-256 sum, if name
// is a different file on this machine. The operator may have meant that one.
func checkSameAsLocal(ctx context.Context, name, sum string) error {
	if !isLocalFile(name) {
		return nil
	}
	local, err := backup.HashFile(ctx, name)
	if err != nil {
		return fmt.Errorf("compare the file on this machine with the relay's: %w", err)
	}
	if local != sum {
		return errkind.Refused(fmt.Errorf("%s on this machine differs from the relay's backup of that name: "+
			"add --upload to use this file, or move it away to use the relay's", name))
	}
	return nil
}
