package worker

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// startSession starts a session without variables, and returns a record of it. The session has a
// background process, and keeps its first process only if withLeader is set.
func startSession(t *testing.T, withLeader bool) commandRecord {
	cmd := exec.Command("/bin/sh", "-c", "/bin/sleep 1000 & read -r line; exit 0")
	cmd.Env, cmd.SysProcAttr = []string{}, &syscall.SysProcAttr{Setsid: true}
	stdin := testkit.Must(cmd.StdinPipe())
	testkit.NoError(t, cmd.Start())
	s := session(cmd.Process.Pid)
	t.Cleanup(func() {
		testkit.Must(s.signal(syscall.SIGKILL))
		_ = cmd.Wait() // it was killed, or has been waited for
	})
	r := commandRecord{Session: s, System: testkit.Must(systemID()), Started: testkit.Must(startTime(int(s)))}
	testkit.WaitUntil(t, "the background process", func() bool { return len(testkit.Must(s.processes())) == 2 })
	if !withLeader {
		testkit.NoError(t, stdin.Close(), cmd.Wait())
	}
	r.Ended = testkit.Must(processClock())
	return r
}

func (r *rig) writeLock(kind, id string, content []byte) {
	testkit.NoError(r.t, os.WriteFile(lockName{kind, r.Mailbox, id}.pathIn(r.Home), content, 0o600))
}

func (r *rig) lockFiles(pattern string) []string {
	return testkit.Must(filepath.Glob(filepath.Join(r.Home, pattern+"."+r.Mailbox+".*.lock")))
}

func TestRecordSelectsTheLeftoversToStop(t *testing.T) {
	t.Parallel()
	earlier := func(c *commandRecord) { c.Started, c.Ended = c.Started-2, c.Started-1 }
	for name, c := range map[string]struct {
		withLeader, acked, pruned, stopped, withoutLock bool

		change    func(*commandRecord)
		wantAlive bool
	}{
		"the command":                     {withLeader: true, change: func(c *commandRecord) { c.Ended = 0 }},
		"its child":                       {},
		"after 0.11.0 removed the lock":   {withoutLock: true},
		"the command of an acked task":    {withLeader: true, acked: true},
		"the child of a stopped task":     {stopped: true},
		"the server of a finished task":   {acked: true, wantAlive: true},
		"the server of a pruned task":     {acked: true, pruned: true, wantAlive: true},
		"a reused process ID":             {withLeader: true, change: earlier, wantAlive: true},
		"an ID that was reused at once":   {withLeader: true, change: func(c *commandRecord) { c.Started-- }, wantAlive: true},
		"a reused session ID":             {change: earlier, wantAlive: true},
		"the same numbers after a reboot": {withLeader: true, change: func(c *commandRecord) { c.System = "another" }, wantAlive: true},
		"without a time of death":         {change: func(c *commandRecord) { c.Ended, c.Standby = 0, "GONE" }, wantAlive: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, record := newRig(t, ""), startSession(t, c.withLeader)
			id := r.send(host.Draft{})
			if c.acked || c.stopped {
				testkit.Must(r.agent.Reply(t.Context(), id, host.Draft{Failed: c.stopped}, true))
			}
			if c.pruned {
				options := host.Options{Home: r.Home, Now: r.clock.Now}
				testkit.Equal(t, "pruned", testkit.Must(host.Prune(t.Context(), options, host.PruneOptions{Age: -time.Hour})).Removed, 1)
			}
			if c.change != nil {
				c.change(&record)
			}
			if !c.withoutLock {
				r.writeLock(taskLocks, id, []byte(strconv.Itoa(int(record.Session))))
			}
			r.writeLock(commandLocks, id, testkit.Must(json.Marshal(record)))
			testkit.NoError(t, r.cleanUpLocks(t.Context()))
			testkit.Equal(t, "it is alive", len(testkit.Must(record.Session.processes())) > 0, c.wantAlive)
			testkit.EqualSlices(t, "files", r.lockFiles("*"), nil)
		})
	}
}

// The command acks its task and goes on, so on Linux its worker's death kills it, but not its child.
func TestChildOfAKilledCommandIsNoServer(t *testing.T) {
	t.Parallel()
	r, record := newRig(t, ""), startSession(t, !commandDiesWithWorker)
	id := r.send(host.Draft{})
	testkit.Must(r.agent.Reply(t.Context(), id, host.Draft{}, true))
	r.writeLock(standbyLocks, "A", []byte(strconv.FormatInt(record.Ended, 10)))
	record.Ended, record.Standby = 0, "A"
	r.writeLock(commandLocks, id, testkit.Must(json.Marshal(record)))
	testkit.NoError(t, r.cleanUpLocks(t.Context()))
	testkit.Equal(t, "processes", len(testkit.Must(record.Session.processes())), 0)
}

func TestLeftoversAreStoppedLaterIfTheHostCannotBeOpened(t *testing.T) {
	t.Parallel()
	r, record := newRig(t, ""), startSession(t, false)
	id := r.send(host.Draft{})
	r.writeLock(commandLocks, id, testkit.Must(json.Marshal(record)))
	r.diskFull.Store(true)
	testkit.ErrorIs(t, "the first attempt", r.cleanUpLocks(t.Context()), syscall.ENOSPC)
	testkit.Equal(t, "processes after it", len(testkit.Must(record.Session.processes())), 1)
	r.diskFull.Store(false)
	testkit.NoError(t, r.cleanUpLocks(t.Context()))
	testkit.Equal(t, "processes after the second", len(testkit.Must(record.Session.processes())), 0)
}

func TestTaskLockKeepsItsReleasedContent(t *testing.T) {
	t.Parallel()
	r := newRig(t, `cat; echo $$; cat "$MBX_HOME/task.worker.$MBX_TASK_ID.lock"`)
	stop := r.start()
	body := r.replyTo(r.send(host.Draft{})).Body
	pid := body[:len(body)/2]
	testkit.Equal(t, "the process ID and the file", body, pid+"\n"+pid)
	stop()
	testkit.EqualSlices(t, "files", r.lockFiles("*"), nil)
}

func TestRecordHasTheCommandsEndWhileItsReplyWaits(t *testing.T) {
	t.Parallel()
	r := newRig(t, waitForRelease+"env -i /bin/sleep 1000 >/dev/null &")
	id := r.send(host.Draft{})
	r.start()
	r.awaitLog("running", 1)
	r.diskFull.Store(true)
	r.release()
	r.awaitLog("cannot store a reply", 1)
	s := testkit.Must(recordedSession(r.Home, r.Mailbox, id))
	r.diskFull.Store(false)
	if s == 0 {
		t.Fatal("the background process was not found")
	}
	testkit.NoError(t, s.stop())
	r.replyTo(id)
}

func TestTaskRunsIfItsRecordCannotBeWritten(t *testing.T) {
	t.Parallel()
	r := newRig(t, "echo done")
	id := r.send(host.Draft{})
	testkit.NoError(t, os.MkdirAll(filepath.Join(lockName{commandLocks, r.Mailbox, id}.pathIn(r.Home), "obstacle"), 0o700))
	r.start()
	testkit.Equal(t, "reply", r.replyTo(id).Body, "done\n")
	testkit.Contains(t, "log", r.log.String(), "cannot record the command's start")
}

func TestStandbyWritesTheTimeOfDeathOnAFullDisk(t *testing.T) {
	dir := testkit.SmallVolume(t, 1)
	death := testkit.Must(createDeathFile(dir, "worker"))
	reader, writer, err := os.Pipe()
	testkit.NoError(t, err)
	s := testkit.Must(startStandby(reader, nil, death))
	testkit.ErrorIs(t, "filling the disk", os.WriteFile(filepath.Join(dir, "filler"), make([]byte, 2<<20), 0o600), syscall.ENOSPC)
	before := testkit.Must(processClock())
	testkit.NoError(t, death.Close(), s.lifeline.Close()) // as the system does for a dead worker
	at, err := readTimeOfDeath(death.Name())
	testkit.NoError(t, err, reader.Close(), writer.Close(), s.cmd.Wait())
	if after := testkit.Must(processClock()); at < before || at > after {
		t.Errorf("got the time %d; want %d to %d", at, before, after)
	}
	_, err = createDeathFile(dir, "worker")
	testkit.ErrorIs(t, "another worker's file", err, syscall.ENOSPC)
	testkit.Equal(t, "files", len(testkit.Must(listLocks(dir, standbyLocks))), 1)
}

func FuzzRecordFiles(f *testing.F) {
	for _, data := range []string{`{"session":7,"system":"a","started":3,"standby":"B"}`, `{"session":-1}`, `{"session":7,"standby":"/../x"}`, "", "12\n"} {
		f.Add([]byte(data))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		r, ok := parseRecord(data)
		if !ok {
			at := parseTime(data)
			testkit.Equal(t, "the time, written again", parseTime([]byte(strconv.FormatInt(at, 10)+"\n")), at)
			return
		}
		testkit.Equal(t, "the session can be signalled", r.Session > 1, true)
		testkit.Equal(t, "the standby's folder", filepath.Dir(lockName{standbyLocks, "worker", r.Standby}.pathIn("home")), "home")
	})
}
