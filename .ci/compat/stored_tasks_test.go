package compat

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// edit runs a statement that must change one of the fixture's databases.
func (f *fixture) edit(file, statement string) {
	f.t.Helper()
	db := openDatabase(f.t, f.dir, file)
	result, err := db.Exec(statement)
	check(f.t, errors.Join(err, db.Close()))
	if n, err := result.RowsAffected(); err != nil || n == 0 {
		f.t.Fatalf("%s: got %d rows and %v; want a change", statement, n, err)
	}
}

// query returns the values of a query that selects one column from a database, one per line.
func (s *sandbox) query(file, query string, args ...any) string {
	db := openDatabase(s.t, s.dir, file)
	defer db.Close()
	return strings.Join(column(s.t, db, query, args...), "\n")
}

// fact returns the value of the host's only fact that matches pattern, or "" if there is none.
func (h host) fact(pattern string) string {
	return h.query(h.name+"/host.db", "SELECT value FROM facts WHERE name GLOB ?", pattern)
}

func TestStoredStopsAndRetries(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "team")
	ann := d.host("ann")
	d.expectObserved("stopped", at(ann.json("inbox --all ann-agent"), "messages"))
	ann.run("reply --failed --body again --mailbox ann-agent", textAt(d.expected, "stopped.0.id"))
	if got := ann.fact("mail * stops ann-agent"); got != "2" {
		t.Errorf("the stops after another: got %q; want 2", got)
	}

	d.expectObserved("retried", at(ann.json("inbox --all retrier"), "messages"))
	if code, got := ann.try("next --mailbox retrier"); code == 0 {
		t.Errorf("next during the delay: got %v; want nothing", got)
	}
	d.edit("ann/host.db", `UPDATE facts SET value = json_set(value, '$.until', value ->> 'from' + 1) WHERE name GLOB 'mail * lease retrier'`)
	if got := ann.json("next --mailbox retrier"); textAt(got, "failures") != "2" || textAt(got, "claims") != "1" {
		t.Errorf("next after the delay: got %v; want 2 failures and 1 claim", got)
	}
}

func TestStoredLockFiles(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "team")
	ann := d.host("ann")
	locks, err := filepath.Glob(filepath.Join(d.dir, "ann/*.builder.*.lock"))
	if err != nil || len(locks) != 2 {
		t.Fatalf("got the files %q and %v; want the task's and the worker's", locks, err)
	}
	// While its file is locked, the release's worker counts as running.
	held, err := os.Open(locks[1])
	check(t, err)
	check(t, syscall.Flock(int(held.Fd()), syscall.LOCK_EX))
	_, status := ann.try("status")
	d.expectObserved("workers", at(status, "workers"))
	check(t, errors.Join(syscall.Flock(int(held.Fd()), syscall.LOCK_UN), held.Close()))

	ann.takeOverTask(textAt(d.expected, "workers.0.running.0.id"), locks)
}

func TestStoredMailboxSettings(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "team")
	if got := d.host("carl").json("mailbox listing"); at(got, "listing") != false {
		t.Errorf("the listing of carl: got %v; want it off", got)
	}
	service := d.host("ann").worker("--service --mailbox old -- /bin/cat")
	if out, _ := service.CombinedOutput(); service.ProcessState.ExitCode() != 4 {
		t.Errorf("the service of a removed mailbox: got %s, %s; want exit code 4", service.ProcessState, out)
	}
}

// The response of ann waits at the relay, and that of carl in its own folder.
func TestStoredResponses(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "team")
	d.start()
	home := d.host("home")
	awaitResponse := func(from, path, want string) {
		eventually(t, func() error {
			syncHosts(home)
			if query := decode(t, home.fact("query "+from+" request *")); textAt(query, "response."+path) != want {
				return fmt.Errorf("the request to %s: got %v; want a response with %s", from, query, want)
			}
			return nil
		})
	}
	syncHosts(d.host("carl"), d.host("carl")) // before home can repeat its request
	awaitResponse("ann", "mailboxes.0.name", "ann-agent")
	awaitResponse("carl", "refusal", "declined")
}

func TestStoredRequestToStop(t *testing.T) {
	t.Parallel()
	awaitStop := func(bob host, hosts ...host) {
		eventually(bob.t, func() error {
			syncHosts(hosts...)
			inbox := listAt(bob.json("inbox --all bob-agent"), "messages")
			if !slices.ContainsFunc(inbox, func(m any) bool { return at(m, "subject") == "to stop" && at(m, "did") == "stopped by its sender" }) {
				return fmt.Errorf("got the inbox %v; want the stopped task", inbox)
			}
			return nil
		})
	}
	t.Run("at the relay", func(t *testing.T) {
		t.Parallel()
		d := newUpgraded(t, "team")
		d.start()
		awaitStop(d.host("bob"), d.host("bob"))
	})
	t.Run("kept by its sender", func(t *testing.T) {
		t.Parallel()
		d := newUpgraded(t, "team")
		d.start()
		items := listAt(d.json("relay admin items list --target bob"), "items")
		request := textAt(items[len(items)-1], "seq")
		d.run("relay admin items hold --yes --reason test bob", request)
		d.run("relay rotate-epoch")
		awaitStop(d.host("bob"), d.host("home"), d.host("bob"))
	})
}

// The introducer sends no new list to a silent member while a hold lasts.
func TestStoredSilentMember(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "team")
	d.start()
	home, carl := d.host("home"), d.host("carl")
	written := decode(t, home.fact("groups"))
	bob := "members." + textAt(written, "own.members.1.serial")
	syncHosts(home, carl)

	// The relay's new epoch has ended the hold, so put the stored exchange back with an hour to go.
	exchange := at(written, bob).(map[string]any)
	if exchange["hold_until"] == nil {
		t.Fatalf("got the exchange %v; want one with a hold", exchange)
	}
	exchange["hold_until"] = time.Now().Add(time.Hour).UnixMilli()
	encoded, err := json.Marshal(exchange)
	check(t, err)
	d.edit("home/host.db", fmt.Sprintf(`UPDATE facts SET value = json_set(value, '$.%s', json('%s')) WHERE name = 'groups'`, bob, encoded))

	carl.run("leave --yes")
	awaitPeers(home, func() { syncHosts(home) }, "ann bob")
	syncHosts(home)
	got := decode(t, home.fact("groups"))
	for _, path := range []string{bob + ".unanswered", bob + ".hold_until", "own.expelled_names"} {
		if textAt(got, path) != textAt(written, path) {
			t.Errorf("%s after a new list: got %v; want %v", path, at(got, path), at(written, path))
		}
	}
}

// A member that saw the host leave under 0.9.0 knows only its name.
func TestStoredExpelledName(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "team")
	d.edit("bob/host.db", `UPDATE facts SET value = json_remove(value, '$.serial', '$.left_at') WHERE name = 'former peer gone'`)
	d.start()
	bob := d.host("bob")
	bob.wantSubjects("inbox bob-agent", "from gone")
	eventually(t, func() error {
		if syncHosts(bob); len(listAt(bob.json("inbox bob-agent --withheld"), "messages")) == 0 {
			return errors.New("bob withholds no mail")
		}
		return nil
	})
	bob.wantSubjects("inbox bob-agent --withheld", "from gone")
}

// A host remembers the last 1,000 members that left, and ci was the first.
func TestStoredOrderOfDepartures(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "team")
	d.edit("home/host.db", `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 997)
		INSERT INTO facts SELECT 'former peer other' || i, json_set(value, '$.name', 'other' || i) FROM n, facts WHERE name = 'former peer job2'`)
	d.start()
	home, ann := d.host("home"), d.host("ann")
	syncHosts(ann)
	ann.run("leave --yes")
	awaitPeers(home, func() { syncHosts(home) }, "bob carl")
	if first, second := home.fact("former peer ci"), home.fact("former peer job1"); first != "" || second == "" {
		t.Errorf("got %q and %q; want only the second departure", first, second)
	}
}

// The next alert replaces the unread one, and names only those of its hosts that are still members.
func TestStoredLinkAlert(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "team")
	d.start()
	home, phone := d.host("home"), d.host("phone")
	phone.run("join --name phone --timeout 1m", textAt(home.json("pair --group"), "link"))
	awaitPeers(home, func() { syncHosts(home, phone) }, "ann bob carl phone")
	syncHosts(home)
	home.wantSubjects("inbox owner", "Pairing link: 8 joined, 0 refused", "Re: stopped")
	body := home.run("read --mailbox owner", textAt(decode(t, home.fact("link events")), "last.id"))
	if !strings.Contains(body, "carl (") || strings.Contains(body, "job2 (") {
		t.Errorf("got the alert %s; want it to name carl, but not job2", body)
	}
}

// A host that finds its last sender list at the relay does not publish another.
func TestStoredSession(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "team")
	startID := textAt(d.start().get("/v2/relay/info"), "start_id")
	d.run("relay rotate-epoch")
	ann := d.host("ann")
	written := ann.fact("sender list")
	syncHosts(ann, ann)
	if got := ann.fact("sender list"); got != written || got == "" {
		t.Errorf("the sender list: got %q; want %q", got, written)
	}
	if got := ann.fact("relay start"); !strings.HasPrefix(got, startID+" ") {
		t.Errorf("the relay's start: got %q; want %s in place of the stored one", got, startID)
	}
}

// TestTaskCommandOutput is like TestCommandOutput, for the commands that 0.11.0 added.
func TestTaskCommandOutput(t *testing.T) {
	t.Parallel()
	requireKept(t, 50, func(b build) set {
		d, found := newUpgraded(t, "relay"), set{}
		d.binary = b.binary
		d.start()
		for _, line := range []string{
			"relay backups --replaced",
			"relay backups prune --replaced --yes",
			"relay admin tokens create cron --backups",
			"mailbox listing --home carl",
			"inbox --all retrier --home ann",
			"cancel --stop --yes --home home " + textAt(d.expected, "stopped.0.id"),
		} {
			d.recordOutput(found, line)
		}
		return found
	})
}
