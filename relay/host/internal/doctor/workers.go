package doctor

import (
	"slices"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// WorkerLock is the lock file of a worker that is running, or that has died.
type WorkerLock struct {
	Mailbox, ID string
	Held        bool // the worker is running
}

// MissingWorker is a mailbox that has had a worker, and now has open tasks and no worker.
type MissingWorker struct {
	Mailbox string `json:"mailbox"`
	Tasks   int64  `json:"tasks"`
	More    bool   `json:"more,omitempty"` // it has more tasks than were counted
}

// maxCountedTasks keeps the check quick, because it must parse each message.
const maxCountedTasks = 1000

// FindMissingWorkers returns the missing workers, ordered by mailbox.
func FindMissingWorkers(t *hostdb.Tx, locks []WorkerLock) (missing []MissingWorker, err error) {
	var withLockFile []string
	for _, l := range locks {
		withLockFile = append(withLockFile, l.Mailbox)
	}
	served, err := hostdb.ServedMailboxes(t, withLockFile)
	if err != nil {
		return nil, err
	}
	for _, mailbox := range served {
		if slices.ContainsFunc(locks, func(l WorkerLock) bool { return l.Held && l.Mailbox == mailbox }) {
			continue
		}
		n, err := hostdb.CountTasksForWorkers(t, mailbox, maxCountedTasks+1)
		if err != nil {
			return nil, err
		}
		if n > 0 {
			missing = append(missing, MissingWorker{mailbox, min(n, maxCountedTasks), n > maxCountedTasks})
		}
	}
	return missing, nil
}

// Describe returns the warning, and its fix.
func (m MissingWorker) Describe() (problem, fix string) {
	tasks := display.Plural(m.Tasks, "open task")
	if m.More {
		tasks = "over " + tasks
	}
	fix = "start its worker again; if that is retired, ack the mail that agentmbx inbox " + m.Mailbox + " lists"
	if m.Mailbox != "owner" { // which cannot be removed
		fix += ", or run agentmbx mailbox remove " + m.Mailbox + " --move-to owner"
	}
	return "the mailbox " + m.Mailbox + " has " + tasks + " and no worker", fix
}

func (c *checker) checkWorkers(t *hostdb.Tx) error {
	if c.opts.WorkerLocks == nil {
		return nil
	}
	locks, err := c.opts.WorkerLocks()
	if err != nil {
		c.info("workers", "cannot check for missing workers: "+oneLine(err), "")
		return nil
	}
	missing, err := FindMissingWorkers(t, locks)
	for _, m := range missing {
		problem, fix := m.Describe()
		c.warn("workers", problem, fix)
	}
	return err
}
