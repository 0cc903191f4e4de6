package api

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const (
	socketName  = "admin.sock"
	addressName = "admin.addr" // holds the socket's path if it is outside the store's folder
	// maxPath is the longest socket path that all supported systems accept.
	maxPath = 100
)

// Listen creates the admin socket for the store in dir. The caller must hold the store's
// lock, because Listen removes any existing socket as stale. Closing the listener removes
// the socket.
func Listen(dir string) (net.Listener, error) {
	path, addrFile := filepath.Join(dir, socketName), filepath.Join(dir, addressName)
	if err := removeStaleSocket(path, addrFile); err != nil {
		return nil, err
	}
	private := ""
	if len(path) > maxPath {
		var err error
		if private, err = os.MkdirTemp("", "agentmbx-"); err != nil { // mode 0700
			l, inPlace := listenInPlace(dir)
			if inPlace != nil {
				return nil, fmt.Errorf("admin socket: %w", errors.Join(err, inPlace))
			}
			return l, nil
		}
		path = filepath.Join(private, socketName)
		if err := os.WriteFile(addrFile, []byte(path+"\n"), 0o600); err != nil {
			return nil, errors.Join(err, os.Remove(private))
		}
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		if private != "" {
			_, _ = os.Remove(addrFile), os.Remove(private) // the next Listen removes any leftovers
		}
		return nil, fmt.Errorf("admin socket: %w", err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return &socketListener{Listener: l, addrFile: addrFile, private: private}, nil
}

// listenInPlace makes the socket in a folder whose path is too long for an address.
func listenInPlace(dir string) (net.Listener, error) {
	folder, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("unix", shortAddress(folder))
	if err != nil {
		return nil, errors.Join(err, folder.Close())
	}
	own := &socketListener{Listener: l, folder: folder}
	if err := os.Chmod(shortAddress(folder), 0o600); err != nil {
		return nil, errors.Join(err, own.Close())
	}
	return own, nil
}

// shortAddress names the socket in an open folder. It works only on Linux.
func shortAddress(folder *os.File) string {
	return fmt.Sprintf("/proc/self/fd/%d/%s", folder.Fd(), socketName)
}

// removeStaleSocket removes the socket and address file that an earlier process left behind.
func removeStaleSocket(path, addrFile string) error {
	if old, err := readAddressFile(addrFile); err == nil {
		if base := filepath.Dir(old); strings.HasPrefix(filepath.Base(base), "agentmbx-") {
			_ = os.Remove(old)
			_ = os.Remove(base) // succeeds only if the folder is empty
		}
	}
	for _, p := range []string{path, addrFile} {
		if err := os.Remove(p); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func readAddressFile(addrFile string) (string, error) {
	b, err := safefile.Read(addrFile, 4096)
	if err != nil {
		return "", err
	}
	return strings.TrimSpace(string(b)), nil
}

// socketListener accepts connections only from this user or root.
type socketListener struct {
	net.Listener
	addrFile, private string
	folder            *os.File // see listenInPlace
}

func (l *socketListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		uid, err := peerUID(c)
		trusted := uid == 0 || uid == os.Getuid()
		if err == nil && trusted {
			return c, nil
		}
		_ = c.Close() // other users get no response
	}
}

func (l *socketListener) Close() error {
	err := l.Listener.Close()
	if l.folder != nil {
		_ = l.folder.Close() // opened read-only
	}
	if l.private != "" {
		_ = os.Remove(l.addrFile)
		_ = os.Remove(l.private)
	}
	return err
}
