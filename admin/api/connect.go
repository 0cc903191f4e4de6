package api

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"github.com/agentmbx/agentmbx/admin"
)

// dialSocket connects to the admin socket of the store in dir. It returns ErrNotRunning if
// no process is listening, and errkind.ErrRefused if an untrusted user owns the socket.
func dialSocket(ctx context.Context, dir string) (net.Conn, error) {
	path := filepath.Join(dir, socketName)
	if other, err := readAddressFile(filepath.Join(dir, addressName)); err == nil {
		path = other
	}
	target := path
	if len(path) > maxPath && filepath.Dir(path) == filepath.Clean(dir) {
		if folder, err := os.Open(dir); err == nil { // otherwise the dial reports the cause
			defer folder.Close()
			target = shortAddress(folder)
		}
	}
	var d net.Dialer
	c, err := d.DialContext(ctx, "unix", target)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ECONNREFUSED), len(path) > maxPath && errors.Is(err, syscall.EINVAL):
		return nil, ErrNotRunning
	case err != nil:
		return nil, fmt.Errorf("admin socket: %w", err)
	}
	if err := checkOwners(c, dir, path); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// checkOwners returns an error unless trusted users own the store, the socket, its folder
// and the listening process. Call it before sending anything on c.
func checkOwners(c net.Conn, dir, path string) error {
	store, err := fileOwner(os.Stat, dir)
	if err != nil {
		return err
	}
	folder, err := fileOwner(os.Stat, filepath.Dir(path))
	if err != nil {
		return err
	}
	socket, err := fileOwner(os.Lstat, path)
	if err != nil {
		return err
	}
	peer, err := peerUID(c)
	if err != nil {
		return fmt.Errorf("admin socket: %w", err)
	}
	for _, f := range []struct {
		what string
		uid  int
	}{{dir, store}, {filepath.Dir(path), folder}, {path, socket}, {"the process listening on " + path, peer}} {
		if !isTrustedUser(f.uid, os.Getuid(), store) {
			return admin.ErrorOfKind("REFUSED", fmt.Sprintf("%s belongs to uid %d, not to you or root, so the admin socket is not trusted: if that user runs the relay, run this command as that user", f.what, f.uid))
		}
	}
	return nil
}

// isTrustedUser reports whether a client running as user me may trust a file or process
// owned by uid. A client trusts itself and root. Root also trusts the store's owner, so
// that it can administer other users' stores.
func isTrustedUser(uid, me, store int) bool {
	if uid == 0 || uid == me {
		return true
	}
	return me == 0 && uid == store
}

// fileOwner returns the user ID that owns path. It returns ErrNotRunning if the path has
// disappeared.
func fileOwner(stat func(string) (os.FileInfo, error), path string) (uid int, err error) {
	st, err := stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, ErrNotRunning
	}
	if err != nil {
		return 0, fmt.Errorf("admin socket: %w", err)
	}
	sys, ok := st.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, fmt.Errorf("admin socket: cannot read the owner of %s", path)
	}
	return int(sys.Uid), nil
}
