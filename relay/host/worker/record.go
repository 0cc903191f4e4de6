package worker

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// A commandRecord lets another worker recognise the session of a command. The system reuses a
// session's ID once all its processes have exited, but not while the worker waits for the command.
// So a session with that ID is the command's if it has a process that started during that wait.
// The times are those of processClock.
type commandRecord struct {
	Session session `json:"session"`
	System  string  `json:"system"` // see systemID
	Started int64   `json:"started"`
	Ended   int64   `json:"ended,omitempty"`   // zero while the worker waits
	Standby string  `json:"standby,omitempty"` // the ID of the worker's deathFile
}

const maxRecordSize = 1 << 10

// recordCommand stores the record of a command that has started. Call end once cmd.Wait has returned.
func (t *task) recordCommand() (end func()) {
	if t.worker.system == "" { // Run has logged the cause
		return func() {}
	}
	r := commandRecord{Session: t.session, System: t.worker.system, Standby: t.worker.death.id}
	var errStart, errLock error
	r.Started, errStart = startTime(int(t.session))
	t.record, errLock = tryLock(lockName{commandLocks, t.Mailbox, t.ID}.pathIn(t.worker.Home))
	err := errors.Join(errStart, errLock)
	if err == nil {
		err = t.record.writeJSON(r)
	}
	if err != nil {
		t.log.Warn("cannot record the command's start, so its children may outlast this worker's death", "err", err)
		return func() {}
	}
	return func() {
		if r.Ended, err = processClock(); err == nil {
			err = t.record.writeJSON(r)
		}
		if err != nil {
			t.log.Warn("cannot record the command's end", "err", err)
		}
	}
}

// parseRecord reports false for a malformed record, as a full disk or a power cut may leave.
func parseRecord(data []byte) (r commandRecord, ok bool) {
	err := json.Unmarshal(data, &r)
	return r, err == nil && r.Session > 1 && !strings.Contains(r.Standby, "/")
}

// readRecord reports false if a task has no valid commandRecord.
func readRecord(home, mailbox, id string) (r commandRecord, ok bool, err error) {
	data, err := safefile.Read(lockName{commandLocks, mailbox, id}.pathIn(home), maxRecordSize)
	r, ok = parseRecord(data)
	return r, ok && err == nil, ignoreMissing(err)
}

// recordedSession returns the session in a task's commandRecord if that still has processes, and otherwise 0.
func recordedSession(home, mailbox, id string) (session, error) {
	r, ok, err := readRecord(home, mailbox, id)
	if !ok {
		return 0, err
	}
	if system, err := systemID(); err != nil || system != r.System {
		return 0, err
	}
	var errDeath error
	if r.Ended == 0 && r.Standby != "" {
		r.Ended, errDeath = readTimeOfDeath(lockName{standbyLocks, mailbox, r.Standby}.pathIn(home))
	}
	if matches, err := r.matches(); !matches {
		return 0, errors.Join(err, errDeath)
	}
	return r.Session, nil
}

// matches reports whether the session with the recorded ID is still the command's.
func (r commandRecord) matches() (matches bool, err error) {
	processes, err := r.Session.processes()
	for _, p := range processes {
		started, exited := startTime(p.pid)
		switch {
		case exited != nil:
		case p.pid == int(r.Session):
			return started == r.Started, err
		case r.Started <= started && started <= r.Ended:
			matches = true
		}
	}
	return matches, err
}

// A deathFile is where a worker's standby writes the time at which the worker has gone. It shares the
// worker's lock until it has done so. The zero value means that the worker could not create the file.
type deathFile struct {
	lockFile
	id string
}

func createDeathFile(home, mailbox string) (deathFile, error) {
	lock, id, err := createLock(home, standbyLocks, mailbox)
	if err != nil {
		return deathFile{}, err
	}
	if err := lock.write([]byte("\n")); err != nil { // reserves a block, because the disk may be full by then
		return deathFile{}, errors.Join(err, lock.release())
	}
	return deathFile{lock, id}, nil
}

// readTimeOfDeath waits for a dead worker's standby. It returns 0 if that was killed too.
func readTimeOfDeath(path string) (int64, error) {
	const pollInterval = 10 * time.Millisecond
	ctx, cancel := context.WithTimeout(context.Background(), stopDelay)
	defer cancel()
	for {
		held, err := isHeld(path)
		if err != nil {
			return 0, err
		}
		if !held {
			data, err := safefile.Read(path, maxRecordSize)
			return parseTime(data), ignoreMissing(err)
		}
		if err := backoff.Sleep(ctx, pollInterval); err != nil {
			return 0, fmt.Errorf("wait for the lock on %s: %w", path, err)
		}
	}
}

// parseTime returns the time in a deathFile, or 0 if it has none.
func parseTime(data []byte) int64 {
	at, malformed := strconv.ParseInt(string(bytes.TrimSpace(data)), 10, 64)
	if malformed != nil {
		return 0
	}
	return at
}
