package e2e

import (
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The hosts home and work each have their own network, linked only to the relay's, so they
// cannot reach each other. These addresses exist only in those namespaces.
const (
	relayAddr = "10.77.0.1" // reachable over both links
	homeAddr  = "10.77.1.2"
	workAddr  = "10.77.2.2"
	lanPort   = "7373"
	relayPort = "7374"
)

// TestTwoNetworks pairs two hosts, moves them to separate networks and has them exchange
// mail through a relay that is killed midway. Every message must arrive once and every
// receipt must come back.
//
// The test needs root and network namespaces. Without them it is skipped, or fails if
// MBX_TEST_NETNS=required.
//
//test:realclock
func TestTwoNetworks(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for real timers: see make test-full")
	}
	t.Parallel()
	n := newNetworks(t)
	home, work := newHome(t, "home"), newHome(t, "work")

	// The hosts first pair on one network, using the addresses that they will have later.
	home.netns, work.netns = n.relay, n.relay
	n.ip("-n", n.relay, "address", "add", homeAddr+"/32", "dev", "lo")
	home.start("--lan-bind", homeAddr, "--lan-port", lanPort)
	joinHomes(t, home, work, homeAddr+":"+lanPort, workAddr+":"+lanPort)
	home.daemon.Stop()
	n.ip("-n", n.relay, "address", "del", homeAddr+"/32", "dev", "lo")

	n.connect()
	home.netns, work.netns = n.home, n.work
	dir := t.TempDir()
	relay := serveIn(t, n.relay, dir, relayAddr+":"+relayPort)
	epoch := relay.epoch
	for _, h := range []*homeDir{home, work} {
		h.run("relay", "set", relay.url)
		h.start("--lan-bind", "0.0.0.0", "--lan-port", lanPort)
	}

	// Each daemon is listening, but the other host cannot reach it.
	for _, c := range []struct {
		netns, addr string
		want        error
	}{
		{n.home, homeAddr, nil},
		{n.work, workAddr, nil},
		{n.home, workAddr, unix.ENETUNREACH},
		{n.work, homeAddr, unix.ENETUNREACH},
	} {
		if err := dialFrom(c.netns, c.addr); !errors.Is(err, c.want) {
			t.Errorf("connect to %s from %s: got %v; want %v", c.addr, c.netns, err, c.want)
		}
	}

	send := func(from, to *homeDir, subject string) string {
		id, err := from.send(to, subject)
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	// The first mail tries the LAN twice before it goes to the relay.
	began := time.Now()
	first := []string{send(home, work, "home first"), send(work, home, "work first")}
	awaitDelivery(t, home, work, first[0])
	awaitDelivery(t, work, home, first[1])
	t.Logf("the first messages took %s: two attempts over the LAN come before the relay", time.Since(began).Round(time.Millisecond))

	for _, side := range [][2]*homeDir{{home, work}, {work, home}} {
		var whole, stored []time.Duration
		for i := range 10 {
			began := time.Now()
			id := send(side[0], side[1], fmt.Sprintf("%s timed %d", side[0].name, i))
			awaitDelivery(t, side[0], side[1], id)
			whole = append(whole, time.Since(began))
			at := func(h *homeDir) int64 { return h.column[int64]("SELECT at FROM messages WHERE id = ?", id)[0] }
			stored = append(stored, time.Duration(at(side[1])-at(side[0]))*time.Millisecond)
		}
		t.Logf("from %s to %s over the relay: %s from the start of `agentmbx send`, %s from stored to stored (medians of %d, slowest %s)",
			side[0].name, side[1].name, median(whole).Round(time.Millisecond), median(stored), len(whole), slices.Max(whole).Round(time.Millisecond))
	}

	// Both hosts send at once, and the relay is killed with mail in flight.
	const each = 20
	var wg sync.WaitGroup
	kill := sync.OnceFunc(relay.Kill)
	for _, side := range [][2]*homeDir{{home, work}, {work, home}} {
		wg.Go(func() {
			for i := range each {
				if _, err := side[0].send(side[1], fmt.Sprintf("%s in flight %d", side[0].name, i)); err != nil {
					t.Error(err)
				}
				if i == each/2 {
					kill()
				}
			}
		})
	}
	wg.Wait() // the rest is sent while the relay is down
	waiting := home.column[int64]("SELECT count(*) FROM outbox")[0] + work.column[int64]("SELECT count(*) FROM outbox")[0]
	if waiting == 0 {
		t.Error("got nothing on its way when the relay was killed; want mail in the outboxes")
	}
	relay = serveIn(t, n.relay, dir, relayAddr+":"+relayPort)
	if relay.epoch != epoch {
		t.Errorf("got epoch %s; want %s as before the crash", relay.epoch, epoch)
	}
	for _, side := range [][2]*homeDir{{home, work}, {work, home}} {
		id := side[1].sent[0]
		side[0].run("ack", id, "--note", "seen")
		side[0].acked[id] = true
	}
	converge(t, testkit.Timeout, home, work)
	t.Logf("%d messages from home and %d from work, each once; %d were waiting when the relay came back", len(home.sent), len(work.sent), waiting)

	// Check the relay's database, because a sender may have no accept for a relayed message.
	// If the relay was killed between a commit and its response, the receipt can arrive
	// before the sender retries.
	db, err := sql.Open("sqlite", "file:"+filepath.Join(dir, "relay.db")+"?mode=ro&_pragma=busy_timeout(5000)")
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	carried := (&homeDir{t: t, name: "relay", db: db}).column[string]("SELECT item_id FROM dedup")
	for _, h := range []*homeDir{home, work} {
		for _, id := range h.column[string]("SELECT msg FROM routes") {
			if !slices.Contains(carried, id) {
				t.Errorf("the message %s of %s did not go over the relay", id, h.name)
			}
		}
		if n := h.column[int64]("SELECT lan_failures FROM peers")[0]; n < 2 {
			t.Errorf("%s: got %d attempts over the LAN that reached nobody; want 2 or more", h.name, n)
		}
		h.daemon.Stop()
	}
}

// awaitDelivery waits until a message is in the mailbox of the other host.
func awaitDelivery(t *testing.T, from, to *homeDir, id string) {
	t.Helper()
	arrived := false
	defer func() {
		if !arrived {
			t.Logf("the daemons' output:\n%s\n%s", from.daemon.Output, to.daemon.Output)
		}
	}()
	testkit.WaitUntil(t, id+" arrives at "+to.name, func() bool {
		arrived = len(to.column[string]("SELECT msg FROM deliveries WHERE msg = ?", id)) > 0
		return arrived
	})
}

func median(d []time.Duration) time.Duration {
	d = slices.Sorted(slices.Values(d))
	return d[len(d)/2]
}

// networks holds the names of three network namespaces that are unique to this run.
type networks struct {
	t                 *testing.T
	relay, home, work string
}

// newNetworks makes the namespaces, each with its loopback only.
func newNetworks(t *testing.T) *networks {
	t.Helper()
	run := fmt.Sprintf("mbx-%d-%06x-", os.Getpid(), rand.IntN(1<<24))
	n := &networks{t: t, relay: run + "relay", home: run + "home", work: run + "work"}
	for _, ns := range []string{n.relay, n.home, n.work} {
		n.addNamespace(ns)
	}
	return n
}

func (n *networks) addNamespace(ns string) {
	t := n.t
	t.Helper()
	out, err := exec.Command("ip", "netns", "add", ns).CombinedOutput()
	if err == nil {
		t.Cleanup(func() { // runs after the clean-ups that kill its processes
			if out, err := exec.Command("ip", "netns", "del", ns).CombinedOutput(); err != nil {
				t.Errorf("ip netns del %s: %v: %s", ns, err, out)
			}
		})
		out, err = exec.Command("ip", "-n", ns, "link", "set", "lo", "up").CombinedOutput()
	}
	if err == nil { // check that a process can start in it
		out, err = exec.Command("ip", "netns", "exec", ns, "true").CombinedOutput()
	}
	if err != nil {
		if os.Getenv("MBX_TEST_NETNS") == "required" {
			t.Fatalf("network namespaces: %v: %s", err, out)
		}
		t.Skipf("no network namespaces here: %v: %s", err, strings.TrimSpace(string(out)))
	}
}

func (n *networks) ip(args ...string) {
	n.t.Helper()
	if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
		n.t.Fatalf("ip %s: %v: %s", strings.Join(args, " "), err, out)
	}
}

// connect links each host's namespace to the relay's with a veth pair.
func (n *networks) connect() {
	n.t.Helper()
	n.ip("-n", n.relay, "address", "add", relayAddr+"/32", "dev", "lo")
	n.link(n.home, "home", homeAddr, "10.77.1.1")
	n.link(n.work, "work", workAddr, "10.77.2.1")
}

func (n *networks) link(ns, name, addr, gateway string) {
	n.t.Helper()
	n.ip("link", "add", name, "netns", n.relay, "type", "veth", "peer", "name", "relay", "netns", ns)
	n.ip("-n", n.relay, "address", "add", gateway+"/30", "dev", name)
	n.ip("-n", n.relay, "link", "set", name, "up")
	n.ip("-n", ns, "address", "add", addr+"/30", "dev", "relay")
	n.ip("-n", ns, "link", "set", "relay", "up")
	n.ip("-n", ns, "route", "add", relayAddr+"/32", "via", gateway)
}

// addHost makes one more namespace that reaches only the relay. subnet is 3 or higher.
func (n *networks) addHost(subnet int) (ns string) {
	n.t.Helper()
	ns = fmt.Sprint(n.work, subnet)
	n.addNamespace(ns)
	n.link(ns, fmt.Sprint("host", subnet), fmt.Sprintf("10.77.%d.2", subnet), fmt.Sprintf("10.77.%d.1", subnet))
	return ns
}

// inNamespace runs fn on a thread in a network namespace.
func inNamespace(netns string, fn func() error) error {
	done := make(chan error)
	go func() {
		// The thread changes namespace, so it stays locked and exits with this goroutine.
		runtime.LockOSThread()
		ns, err := unix.Open("/run/netns/"+netns, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err == nil {
			err = errors.Join(unix.Setns(ns, unix.CLONE_NEWNET), unix.Close(ns))
		}
		if err == nil {
			err = fn()
		}
		done <- err
	}()
	return <-done
}

// dialFrom connects from a namespace to the LAN port at addr.
func dialFrom(netns, addr string) error {
	return inNamespace(netns, func() error {
		c, err := net.Dial("tcp4", addr+":"+lanPort)
		if err != nil {
			return err
		}
		return c.Close()
	})
}
