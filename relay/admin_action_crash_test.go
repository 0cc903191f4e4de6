package relay_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

const crashChild = "MBX_ADMIN_CRASH_CHILD" // names the store's folder

func TestMain(m *testing.M) {
	testkit.ChildMain(crashChild, runCrashWorker)
	os.Exit(m.Run())
}

// crashSenders are the hosts that push to crashTarget. Their keys are stored in files.
var crashSenders = []string{"alpha0", "alpha1", "alpha2"}

const crashTarget = "beta"

func crashKey(dir, name string) wire.PrivateKey {
	return testkit.Must(wire.ParseKeyFile(testkit.Must(os.ReadFile(filepath.Join(dir, name+".key")))))
}

func openCrashed(dir string) (*sqlite.Store, error) {
	return sqlite.Open(context.Background(), sqlite.Options{
		Dir: dir, Key: crashKey(dir, "relay").Public(), LockWait: 10 * time.Second, Free: smallDevice,
	})
}

// crashWorker is the child process: a relay under load, whose items are held, released and
// discarded. It prints each action after it succeeds, and each pulled item before it is
// acked.
type crashWorker struct {
	*relay.Control
	beta *wiretest.Host
	mu   sync.Mutex
}

func (d *crashWorker) printLine(format string, args ...any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, err := fmt.Printf(format+" .\n", args...); err != nil {
		os.Exit(1) // the parent has gone
	}
}

func runCrashWorker(dir string) error {
	st, err := openCrashed(dir)
	if err != nil {
		return err
	}
	l := relay.DefaultLimits()
	l.MaxQueueItems, l.MaxSenderItems, l.PushesPerMinute = 1e6, 1e6, 1e9
	l.MaxQueueBytes, l.MaxSenderBytes = 1<<40, 1<<40
	r, err := relay.New(context.Background(), relay.Options{Store: st, Key: crashKey(dir, "relay"), Limits: l, Authority: authority.HostKey{}})
	if err != nil {
		return err
	}
	d := &crashWorker{Control: r, beta: wiretest.NewHost(crashTarget)}
	d.beta.Key = crashKey(dir, crashTarget)
	// List these before the senders start, which release the items that they hold.
	var left []relay.ItemRef
	err = st.View(context.Background(), func(v store.Reader) error {
		return v.Held(func(it store.HeldItem) bool {
			left = append(left, relay.ItemRef{Target: it.Target, Seq: it.Seq, ID: it.ID})
			return true
		})
	})
	if err != nil {
		return err
	}
	failed := make(chan error)
	begin := func(fn func() error) { go func() { failed <- fn() }() }
	for _, name := range crashSenders {
		h := wiretest.NewHost(name)
		h.Key = crashKey(dir, name)
		begin(func() error { return d.pushAndModerate(h) })
	}
	begin(d.pullAndAck)
	begin(func() error { return d.moderateHeld(left) })
	for {
		if err := <-failed; err != nil {
			return err
		}
	}
}

// pushAndModerate pushes items. Of every four, it leaves one queued, holds one, releases
// one and discards one. It then pushes each item again, which must be a duplicate.
func (d *crashWorker) pushAndModerate(h *wiretest.Host) error {
	for i := 0; ; i++ {
		it := relaytest.Mail(h, d.beta)
		res, err := d.Push(context.Background(), relaytest.Caller(h), []wire.PushItem{it})
		if err != nil || res[0].Status != "accepted" {
			return fmt.Errorf("push: %v, %v", res, err)
		}
		d.printLine("put %s %s", it.ID, h.Name)
		at := ref(d.beta, res[0].Targets[0].Seq, it)
		if i%4 > 0 {
			if err := d.moderateItem(at, i%4); err != nil {
				return err
			}
		}
		res, err = d.Push(context.Background(), relaytest.Caller(h), []wire.PushItem{it})
		if err != nil || res[0].Status != "duplicate" {
			return fmt.Errorf("retry of %s: %v, %v", it.ID, res, err)
		}
	}
}

// moderateItem holds an item unless it was already acked. It then leaves it held if how is
// 1, releases it if how is 2, and discards it if how is 3.
func (d *crashWorker) moderateItem(at relay.ItemRef, how int) error {
	list, err := d.Hold(context.Background(), []relay.ItemRef{at}, operator)
	if err != nil || !list[0].Done {
		return err
	}
	d.printLine("held %s %d", at.ID, at.Seq)
	return d.releaseOrDiscard(at, how)
}

func (d *crashWorker) releaseOrDiscard(at relay.ItemRef, how int) error {
	switch how {
	case 2:
		list, err := d.Release(context.Background(), []relay.ItemRef{at}, operator)
		if err != nil || !list[0].Done {
			return errors.Join(err, fmt.Errorf("release: %+v", list))
		}
		d.printLine("released %s %d", at.ID, list[0].NewSeq)
	case 3:
		list, err := d.Discard(context.Background(), []relay.ItemRef{at}, operator)
		if err != nil || !list[0].Done {
			return errors.Join(err, fmt.Errorf("discard: %+v", list))
		}
		d.printLine("discarded %s", at.ID)
	}
	return nil
}

// moderateHeld releases or discards two in three of the items that earlier rounds left held.
func (d *crashWorker) moderateHeld(left []relay.ItemRef) (err error) {
	for i, at := range left {
		if err == nil {
			err = d.releaseOrDiscard(at, 1+i%3)
		}
	}
	return err
}

func (d *crashWorker) pullAndAck() error {
	for after := int64(0); ; {
		p, err := relaytest.Pull(context.Background(), d.Control, relaytest.Caller(d.beta), relay.PullQuery{After: after, Limit: 8, Wait: time.Second})
		if err != nil {
			return err
		}
		for _, it := range p.Items {
			d.printLine("got %s %d", it.ID, it.Seq)
		}
		after = p.LastSeq
		if len(p.Items) > 0 {
			if _, err := d.Ack(context.Background(), relaytest.Caller(d.beta), p.Epoch, float64(after)); err != nil {
				return err
			}
		}
	}
}

// crashLog collects the output of all child processes.
type crashLog struct {
	sender    map[string]string // by ID of an accepted item
	held      map[string]int64  // seq of each item that was last reported as held
	discarded map[string]bool
	got       map[string]bool // "id seq"
	finished  map[string]bool // items found delivered or discarded, which must not return
}

func (c *crashLog) parseLine(line string) {
	f := strings.Fields(line)
	if len(f) == 0 || f[len(f)-1] != "." {
		return // the kill truncated the line
	}
	switch f[0] {
	case "put":
		c.sender[f[1]] = f[2]
	case "held":
		c.held[f[1]] = testkit.Must(strconv.ParseInt(f[2], 10, 64))
	case "released":
		delete(c.held, f[1])
	case "discarded":
		c.discarded[f[1]] = true
		delete(c.held, f[1])
	case "got":
		c.got[f[1]+" "+f[2]] = true
	}
}

// TestCrashDuringAdminActions repeatedly kills a relay that is holding, releasing and
// discarding items under load. Every accepted item must then be in exactly one state:
// queued, held, discarded with its notice queued, or pulled and acked. MBX_TORTURE_ROUNDS
// sets the number of rounds.
//
//test:slow crash
func TestCrashDuringAdminActions(t *testing.T) {
	t.Parallel()
	rounds := 3
	if testkit.RaceDetector { // extra rounds find no more races
		rounds = 1
	}
	if n, err := strconv.Atoi(os.Getenv("MBX_TORTURE_ROUNDS")); err == nil && n > 0 {
		rounds = n
	}
	seed := time.Now().UnixNano()
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(uint64(seed), 4))
	dir := t.TempDir()
	for _, name := range append([]string{"relay", crashTarget}, crashSenders...) {
		testkit.Succeeds(t, "write a key", os.WriteFile(filepath.Join(dir, name+".key"), wire.FormatKeyFile(testkit.Must(wire.GenerateKey())), 0o600))
	}
	st := testkit.Must(openCrashed(dir))
	testkit.Succeeds(t, "enrol", st.Update(t.Context(), func(tx store.Tx) error {
		for _, name := range append([]string{crashTarget}, crashSenders...) {
			if err := tx.PutEnrolment(store.Enrolment{Key: crashKey(dir, name).Public(), Name: name, AuthorizedBy: "test", EnrolledAt: time.Now().UTC().Truncate(time.Millisecond)}); err != nil {
				return err
			}
		}
		return nil
	}))
	testkit.Succeeds(t, "close", st.Close())
	output := &crashLog{map[string]string{}, map[string]int64{}, map[string]bool{}, map[string]bool{}, map[string]bool{}}
	for round := range rounds {
		stopAt := 1 + rnd.IntN(500)
		for _, line := range testkit.StartChild(t, testkit.Command(crashChild+"="+dir)).KillAfter(stopAt) {
			output.parseLine(line)
		}
		output.verify(t, dir)
		if t.Failed() {
			t.Fatalf("round %d of %d, killed after %d lines", round+1, rounds, stopAt)
		}
	}
	t.Logf("%d rounds, %d items, %d discarded, %d held, %d finished", rounds, len(output.sender), len(output.discarded), len(output.held), len(output.finished))
}

// verify checks the store of a killed relay against the log.
func (c *crashLog) verify(t *testing.T, dir string) {
	t.Helper()
	st, err := openCrashed(dir)
	testkit.Succeeds(t, "open after the kill", err)
	defer func() {
		testkit.Succeeds(t, "consistency check", st.Check(context.Background()))
		testkit.Succeeds(t, "close", st.Close())
	}()
	beta := crashKey(dir, crashTarget).Public()
	indexes := map[string][]string{} // where each item was found, by ID
	testkit.Succeeds(t, "read the store", st.View(t.Context(), func(v store.Reader) error {
		if err := v.Page(beta, 0, 1<<30, func(it store.Item) bool { indexes[it.ID] = append(indexes[it.ID], "queued"); return true }); err != nil {
			return err
		}
		if err := v.Held(func(it store.HeldItem) bool { indexes[it.ID] = append(indexes[it.ID], "held"); return true }); err != nil {
			return err
		}
		for _, name := range crashSenders {
			err := v.Page(crashKey(dir, name).Public(), 0, 1<<30, func(it store.Item) bool {
				n, err := wire.ParseExpiryNotice(it.Wire, crashKey(dir, "relay").Public())
				testkit.Succeeds(t, "notice", err)
				indexes[n.ItemID] = append(indexes[n.ItemID], "discarded")
				return true
			})
			if err != nil {
				return err
			}
		}
		for id, sender := range c.sender {
			d, err := v.Dedup(crashKey(dir, sender).Public(), id, beta)
			if err != nil {
				return fmt.Errorf("dedup of %s: %w", id, err)
			}
			c.verifyItem(t, id, d.Seq, indexes[id])
		}
		return nil
	}))
	for id, at := range indexes { // includes items that were never reported
		if len(at) > 1 {
			t.Errorf("%s is in %v; want it in one place", id, at)
		}
	}
}

// verifyItem checks one accepted item. at lists where it was found, and seq is from its dedup row.
func (c *crashLog) verifyItem(t *testing.T, id string, seq int64, at []string) {
	t.Helper()
	place := strings.Join(at, " and ")
	heldAs, held := c.held[id]
	switch {
	case c.discarded[id] && place != "discarded":
		t.Errorf("%s was discarded: got it %q; want its notice queued", id, place)
	case held && heldAs == seq && place != "held" && place != "discarded":
		t.Errorf("%s was held as %d and not released: got it %q; want it held, or discarded with its notice", id, seq, place)
	case place == "" && !c.got[fmt.Sprint(id, " ", seq)]:
		t.Errorf("%s is missing and was never pulled as seq %d", id, seq)
	case c.finished[id] && (place == "queued" || place == "held"):
		t.Errorf("%s was delivered or discarded, and is %s again", id, place)
	}
	if place == "" || place == "discarded" {
		c.finished[id] = true
	}
}
