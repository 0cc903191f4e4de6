package hostdir

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"time"

	"github.com/gofrs/flock"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Daemon is what a running daemon reports about itself.
type Daemon struct {
	Version    string   `json:"version"`
	Variables  []string `json:"variables"`             // its result of NetworkVariables
	LANProblem string   `json:"lan_problem,omitempty"` // why it does not listen, although it should
}

// NetworkVariables returns the names of the variables that are set in this process and affect
// how it reaches a relay. Their values may contain passwords.
func NetworkVariables() (names []string) {
	for _, name := range []string{"HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY", "SSL_CERT_FILE", "SSL_CERT_DIR"} {
		if os.Getenv(name) != "" || os.Getenv(strings.ToLower(name)) != "" {
			names = append(names, name)
		}
	}
	return names
}

// Publish stores d and locks the file, which shows that it describes a running process. The
// caller must hold the lock of LockDaemon.
func (d Daemon) Publish(home string) (*flock.Flock, error) {
	path := filepath.Join(home, DaemonFile)
	// A restart usually changes nothing, and then works on a full disk.
	if stored, err := readDaemon(path); err != nil || !reflect.DeepEqual(*stored, d) {
		if err := writeJSON(path, d); err != nil {
			return nil, err
		}
	}
	l := flock.New(path, flock.SetFlag(lockFlags))
	locked, err := safefile.TryLockBriefly(l)
	if err == nil && !locked {
		err = errors.New(DaemonFile + " is locked by another process")
	}
	return l, err
}

// RunningDaemon reports whether a daemon is running, and returns its description. That is nil
// for a daemon from before 0.9.0.
func RunningDaemon(home string) (d *Daemon, runs bool, err error) {
	path := filepath.Join(home, DaemonFile)
	for range 5 {
		if runs, err = DaemonRuns(home); err != nil || !runs {
			return nil, false, err
		}
		published, err := isLocked(path)
		if published && err == nil {
			d, err = readDaemon(path)
		}
		if published || err != nil {
			return d, true, err
		}
		time.Sleep(20 * time.Millisecond) // a daemon that is starting or stopping holds only one lock
	}
	return nil, true, nil
}

func readDaemon(path string) (*Daemon, error) {
	data, err := homefile.Read(path)
	if err != nil {
		return nil, err
	}
	d := &Daemon{}
	if err := json.Unmarshal(data, d); err != nil {
		return nil, fmt.Errorf("%s is invalid: restart the daemon (%w)", DaemonFile, err)
	}
	return d, nil
}
