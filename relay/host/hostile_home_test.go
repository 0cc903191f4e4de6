package host

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// copyHome copies a closed home's files.
func copyHome(t testing.TB, from, to string) {
	t.Helper()
	testkit.NoError(t, os.MkdirAll(to, 0o700))
	for _, e := range testkit.Must(os.ReadDir(from)) {
		testkit.NoError(t, os.WriteFile(filepath.Join(to, e.Name()), testkit.Must(os.ReadFile(filepath.Join(from, e.Name()))), 0o600))
	}
}

// usedHome returns a closed home that contains mail.
func usedHome(t testing.TB, w *world) (home string) {
	t.Helper()
	alpha, beta := w.pairedHosts(false)
	for i := range 40 {
		alpha.send(beta, fmt.Sprint("message ", i))
	}
	_, err := alpha.Send(context.Background(), Draft{From: "builder", To: []string{"reviewer@alpha"}, Subject: "here", Body: strings.Repeat("x", 100_000)})
	testkit.NoError(t, err)
	alpha.tick()
	home = filepath.Join(t.TempDir(), "copy")
	testkit.NoError(t, alpha.Close())
	copyHome(t, alpha.opts.Home, home)
	alpha.Host = testkit.Must(Open(context.Background(), alpha.opts))
	return home
}

// exerciseHome runs the common operations on a home and returns their errors. None of them may panic.
func exerciseHome(o Options) error {
	ctx := context.Background()
	h, err := Open(ctx, o)
	if err != nil {
		return err
	}
	_, sendErr := h.Send(ctx, Draft{From: "builder", To: []string{"reviewer@beta"}, Subject: "s", Body: "b"})
	_, tickErr := h.Tick(ctx)
	_, onceErr := h.Once(ctx)
	inbox, inboxErr := h.Inbox(ctx, "reviewer", "", true, 1000)
	for _, m := range inbox {
		_, err := h.Read(ctx, "reviewer", m.ID)
		inboxErr = errors.Join(inboxErr, err)
	}
	_, sentErr := h.SentMails(ctx, 1000)
	_, peersErr := h.Peers(ctx)
	_, listErr := h.Quarantine(ctx, 0, 100)
	_, pruneErr := h.pruneMail(ctx, PruneOptions{Age: time.Hour})
	_, tokenErr := h.NewPairToken(ctx, time.Minute)
	return errors.Join(sendErr, tickErr, onceErr, inboxErr, sentErr, peersErr, listErr, pruneErr, tokenErr, h.Close())
}

// A damaged host.db either still works or causes an error that says what to do. It is never
// replaced with a new database, and restoring a copy repairs the home.
func TestDamagedDatabase(t *testing.T) {
	skipBulkTest(t)
	w := newWorld(t)
	home := usedHome(t, w)
	whole := testkit.Must(os.ReadFile(filepath.Join(home, hostdb.FileName)))
	other := filepath.Join(t.TempDir(), "other.db")
	func() {
		db := testkit.Must(sql.Open("sqlite", other))
		testkit.Must(db.Exec("CREATE TABLE cats (name TEXT); INSERT INTO cats VALUES ('Tom'); PRAGMA user_version = 3"))
		testkit.NoError(t, db.Close())
	}()
	w.relay.Stop()
	relayDB := testkit.Must(os.ReadFile(filepath.Join(w.relay.Dir, "relay.db")))
	w.relay.Start()
	edited := func(pragma string) []byte {
		path := filepath.Join(t.TempDir(), "edited.db")
		testkit.NoError(t, os.WriteFile(path, whole, 0o600))
		db := testkit.Must(sql.Open("sqlite", path))
		testkit.Must(db.Exec(pragma))
		testkit.NoError(t, db.Close())
		return testkit.Must(os.ReadFile(path))
	}
	header := func(edit func(b []byte)) []byte {
		b := append([]byte{}, whole...)
		edit(b)
		return b
	}
	for name, c := range map[string]struct {
		data []byte
		want error // nil if no particular error is required
	}{
		"empty":                  {[]byte{}, ErrDamagedDB},
		"zeros":                  {make([]byte, len(whole)), ErrForeignDB},
		"text":                   {[]byte(strings.Repeat("not a database\n", 1000)), ErrForeignDB},
		"a byte":                 {[]byte{'S'}, ErrDamagedDB},
		"another program's":      {testkit.Must(os.ReadFile(other)), ErrForeignDB},
		"a relay's":              {relayDB, ErrForeignDB},
		"newer":                  {edited("PRAGMA user_version = 99"), ErrNewerDB},
		"of another application": {edited("PRAGMA application_id = 7"), ErrForeignDB},
		"cut in half":            {whole[:len(whole)/2], ErrDamagedDB},
		"cut to its first page":  {whole[:4096], ErrDamagedDB},
		"cut in a page":          {whole[:len(whole)-1000], nil},
		"a header of junk":       {header(func(b []byte) { copy(b, "junk") }), ErrForeignDB},
		"no page size":           {header(func(b []byte) { b[16], b[17] = 0, 0 }), nil},
		"a schema of junk":       {header(func(b []byte) { copy(b[100:], strings.Repeat("\xff", 3000)) }), ErrDamagedDB},
		"a table that is gone":   {edited("DROP TABLE outbox"), nil},
	} {
		o := Options{Home: filepath.Join(t.TempDir(), "home"), Now: w.clock.Now, RelayURL: w.relay.url}
		copyHome(t, home, o.Home)
		testkit.NoError(t, os.WriteFile(filepath.Join(o.Home, hostdb.FileName), c.data, 0o600))
		err := exerciseHome(o)
		switch {
		case c.want != nil && !errors.Is(err, c.want):
			t.Errorf("%s: got %v; want %v", name, err, c.want)
		case c.want == nil && name == "a table that is gone" && err == nil:
			t.Errorf("%s: got no error", name)
		}
		if err != nil && strings.Contains(err.Error(), "panic") {
			t.Errorf("%s: got %v", name, err)
		}
		if c.want != nil {
			if after := testkit.Must(os.ReadFile(filepath.Join(o.Home, hostdb.FileName))); string(after) != string(c.data) {
				t.Errorf("%s: the file was changed", name)
			}
		}
		for _, f := range []string{hostdb.FileName + "-wal", hostdb.FileName + "-shm"} {
			_ = os.Remove(filepath.Join(o.Home, f))
		}
		testkit.NoError(t, os.WriteFile(filepath.Join(o.Home, hostdb.FileName), whole, 0o600))
		if err := exerciseHome(o); err != nil {
			t.Errorf("%s: a copy put back: got %v", name, err)
		}
	}
}

// Random corruption of host.db never causes a panic, and the daemon refuses to start on a
// database that fails its check.
func TestFlippedBytes(t *testing.T) {
	skipBulkTest(t)
	w := newWorld(t)
	home := usedHome(t, w)
	whole := testkit.Must(os.ReadFile(filepath.Join(home, hostdb.FileName)))
	failed := 0
	for seed := range uint64(22) {
		r := rand.New(rand.NewPCG(seed, 1))
		data := append([]byte{}, whole...)
		for range 1 << (seed % 11) { // 1 to 1,024 bytes
			data[100+r.IntN(len(data)-100)] = byte(r.Uint32())
		}
		o := Options{Home: filepath.Join(t.TempDir(), "home"), Now: w.clock.Now, RelayURL: w.relay.url}
		copyHome(t, home, o.Home)
		testkit.NoError(t, os.WriteFile(filepath.Join(o.Home, hostdb.FileName), data, 0o600))
		if err := exerciseHome(o); err != nil {
			failed++
		}
		h, err := Open(context.Background(), o)
		if err != nil {
			continue
		}
		damaged := h.db.Check(context.Background())
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		if err := h.Daemon(ctx, DaemonOptions{}); damaged != nil && err == nil {
			t.Errorf("seed %d: a daemon runs on a database with %v", seed, damaged)
		}
		_ = h.Close()
	}
	if failed == 0 {
		t.Error("no damage was noticed at all")
	}
}

// Each file of a home must be a private regular file with valid contents. Errors name the
// file, and symbolic links are not followed.
func TestFilesOfAHome(t *testing.T) {
	w := newWorld(t)
	home := usedHome(t, w)
	w.relay.intercept(refusing(503, ""))
	ways := map[string]struct {
		spoil func(path string)
		part  string // expected in the error
	}{
		"a link": {func(path string) {
			elsewhere := filepath.Join(t.TempDir(), "elsewhere")
			testkit.NoError(t, os.Rename(path, elsewhere))
			testkit.NoError(t, os.Symlink(elsewhere, path))
		}, "symbolic link"},
		"readable by all":    {func(path string) { testkit.NoError(t, os.Chmod(path, 0o644)) }, "chmod 600"},
		"writable by others": {func(path string) { testkit.NoError(t, os.Chmod(path, 0o620)) }, "chmod 600"},
		"a folder":           {func(path string) { testkit.NoError(t, os.Remove(path)); testkit.NoError(t, os.Mkdir(path, 0o700)) }, "not a regular file"},
		"a pipe": {func(path string) {
			testkit.NoError(t, os.Remove(path))
			testkit.NoError(t, syscall.Mkfifo(path, 0o600))
		}, "not a regular file"},
		"cut": {func(path string) {
			b := testkit.Must(os.ReadFile(path))
			testkit.NoError(t, os.WriteFile(path, b[:len(b)/2], 0o600))
		}, ""},
		"empty": {func(path string) { testkit.NoError(t, os.WriteFile(path, nil, 0o600)) }, ""},
		"10 MB": {func(path string) { testkit.NoError(t, os.WriteFile(path, []byte(strings.Repeat("x", 10<<20)), 0o600)) }, ""},
		"gone":  {func(path string) { testkit.NoError(t, os.Remove(path)) }, ""},
	}
	for _, file := range []string{hostdir.ConfigFile, hostdir.KeysFile, hostdb.FileName} {
		for name, way := range ways {
			o := Options{Home: filepath.Join(t.TempDir(), "home"), Now: w.clock.Now, RelayURL: w.relay.url}
			copyHome(t, home, o.Home)
			path := filepath.Join(o.Home, file)
			secret := string(testkit.Must(os.ReadFile(filepath.Join(home, hostdir.KeysFile))))
			way.spoil(path)
			ended := make(chan error, 1)
			go func() { ended <- exerciseHome(o) }()
			err := testkit.Receive(t, "the result of "+file+" "+name, ended)
			if err == nil {
				t.Errorf("%s %s: got no error", file, name)
				continue
			}
			testkit.Contains(t, file+" "+name, err.Error(), way.part)
			if file != hostdir.ConfigFile || name != "gone" { // without a config, the error is about the home
				testkit.Contains(t, file+" "+name, err.Error(), file)
			}
			for _, line := range strings.Split(secret, "\n") {
				if _, key, is := strings.Cut(line, `": "`); is && len(key) > 20 && strings.Contains(err.Error(), key[:20]) {
					t.Errorf("%s %s: the error repeats a key", file, name)
				}
			}
		}
	}
	// If a file is damaged while the host is open, ticks fail until it is repaired.
	o := Options{Home: filepath.Join(t.TempDir(), "home"), Now: w.clock.Now, RelayURL: w.relay.url}
	copyHome(t, home, o.Home)
	h := testkit.Must(Open(context.Background(), o))
	defer h.Close()
	for _, file := range []string{hostdir.ConfigFile, hostdir.KeysFile} {
		good := testkit.Must(os.ReadFile(filepath.Join(o.Home, file)))
		testkit.NoError(t, homefile.Write(filepath.Join(o.Home, file), []byte("junk")))
		if _, err := h.Tick(context.Background()); err == nil {
			t.Errorf("a tick over a spoilt %s: got no error", file)
		}
		testkit.NoError(t, homefile.Write(filepath.Join(o.Home, file), good))
		_, err := h.Tick(context.Background())
		testkit.NoError(t, err)
	}
}

func TestHomesThatOthersCanEnter(t *testing.T) {
	w := newWorld(t)
	home := usedHome(t, w)
	for _, mode := range []fs.FileMode{0o755, 0o710, 0o701, 0o770} {
		testkit.NoError(t, os.Chmod(home, mode))
		_, err := Open(context.Background(), Options{Home: home})
		if err == nil {
			t.Errorf("%04o: got no error", mode)
			continue
		}
		testkit.Contains(t, mode.String(), err.Error(), "chmod 700")
		if err := Init(context.Background(), Options{Home: home}, "again"); err == nil {
			t.Errorf("%04o: init got no error", mode)
		}
	}
	testkit.NoError(t, os.Chmod(home, 0o700))
	h := testkit.Must(Open(context.Background(), Options{Home: home}))
	testkit.NoError(t, h.Close())
	if err := Init(context.Background(), Options{Home: home}, "again"); !errors.Is(err, ErrExists) {
		t.Errorf("init over a home: got %v; want %v", err, ErrExists)
	}
	_, err := Open(context.Background(), Options{Home: filepath.Join(home, "nowhere")})
	if !errors.Is(err, ErrNoHome) {
		t.Errorf("no folder: got %v; want %v", err, ErrNoHome)
	}
}

// A second daemon is refused while the first runs, and can start once the first has stopped.
func TestTwoDaemonsOnOneHome(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	second := testkit.Must(Open(context.Background(), alpha.opts))
	defer second.Close()
	start := func(h *Host) (stop func() error) {
		ctx, cancel := context.WithCancel(context.Background())
		ready, ended := make(chan string, 1), make(chan error, 1)
		go func() {
			ended <- h.Daemon(ctx, DaemonOptions{Listen: "127.0.0.1:0", Ready: func(addr string) { ready <- addr }})
		}()
		select {
		case <-ready:
		case err := <-ended:
			t.Fatalf("the daemon ended: %v", err)
		}
		return func() error { cancel(); return <-ended }
	}
	for _, pair := range [][2]*Host{{alpha.Host, second}, {second, alpha.Host}} {
		stop := start(pair[0])
		if err := pair[1].Daemon(context.Background(), DaemonOptions{}); !errors.Is(err, ErrDaemonRuns) {
			t.Errorf("a second daemon: got %v; want %v", err, ErrDaemonRuns)
		}
		if _, err := pair[1].Once(context.Background()); !errors.Is(err, ErrDaemonRuns) {
			t.Errorf("once beside a daemon: got %v; want %v", err, ErrDaemonRuns)
		}
		_, err := pair[1].Send(context.Background(), Draft{To: []string{"owner@alpha"}, Subject: "beside", Body: "the daemon"})
		testkit.NoError(t, err)
		testkit.NoError(t, stop())
		_, err = pair[1].Once(context.Background())
		testkit.NoError(t, err)
	}
	testkit.Equal(t, "sent beside it", len(testkit.Must(alpha.Inbox(context.Background(), "owner", "", true, 10))), 2)
}

// diskFull stops the host's database from growing. The returned function lifts the limit.
func (h *testHost) diskFull() (space func()) {
	h.w.t.Helper()
	pragma := func(s string) int64 {
		return testkit.Must(h.db.WriteValue(context.Background(), func(t *hostdb.Tx) (int64, error) { return t.Value[int64](s) }))
	}
	pragma(fmt.Sprintf("PRAGMA max_page_count = %d", pragma("PRAGMA page_count")+2))
	return func() { pragma("PRAGMA max_page_count = 4294967294") }
}

// A host with a full disk neither accepts nor acknowledges mail that it cannot store, and
// recovers once space is free.
func TestFullDisk(t *testing.T) {
	for _, overLAN := range []bool{false, true} {
		t.Run(fmt.Sprint("LAN ", overLAN), func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := w.pairedHosts(overLAN)
			beta.tick()
			alpha.tick()
			large := strings.Repeat("x", 150_000)
			mail := func(h *testHost, to, subject string) (string, error) {
				s, err := h.Send(context.Background(), Draft{From: "builder", To: []string{"reviewer@" + to}, Subject: subject, Body: "the body of " + large})
				return s.ID, err
			}
			msg, err := mail(alpha, "beta", "hello")
			testkit.NoError(t, err)
			if !overLAN {
				alpha.lanFailedTwice()
				testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 1)
			}

			space := beta.diskFull()
			before := beta.count("messages") + beta.count("routes") + beta.count("outbox")
			_, err = mail(beta, "alpha", "no room")
			if err == nil {
				t.Fatal("mail was sent with a full disk")
			}
			testkit.Contains(t, "error", err.Error(), "the disk is full")
			testkit.Equal(t, "stored of it", beta.count("messages")+beta.count("routes")+beta.count("outbox")-before, 0)
			for range 3 {
				if overLAN {
					testkit.Equal(t, "sent", alpha.tick().LAN.Sent, 0)
				} else {
					_, err := beta.Tick(context.Background())
					if err == nil {
						t.Error("a page was received with a full disk")
					} else {
						testkit.Contains(t, "error", err.Error(), "the disk is full")
					}
					testkit.Equal(t, "still at the relay", w.relay.queued(beta), 1)
				}
				w.clock.Advance(time.Minute)
				wantNotLost(alpha, beta, msg)
			}
			testkit.Equal(t, "arrived", beta.copiesOf(msg), 0)
			testkit.Equal(t, "quarantine", beta.count("quarantine"), 0)

			space()
			w.clock.Advance(time.Hour)
			wantArriveOnce(alpha, beta, msg)
			reply, err := mail(beta, "alpha", "room again")
			testkit.NoError(t, err)
			settle(alpha, beta)
			testkit.Equal(t, "sent after that", alpha.copiesOf(reply), 1)
		})
	}
}

// A sender with a full disk loses no mail, even if it cannot record that the mail was sent.
func TestFullDiskAtTheSender(t *testing.T) {
	w := newWorld(t)
	alpha, beta, msgs := twoOverRelay(w, "one", "two", "three")
	space := alpha.diskFull()
	for range 5 {
		_, _ = alpha.Tick(context.Background()) // may succeed by reusing a free page
		_, _ = beta.Tick(context.Background())
		wantNotLost(alpha, beta, msgs...)
		w.clock.Advance(time.Minute)
	}
	space()
	wantArriveOnce(alpha, beta, msgs...)
}

// Commands can write while a daemon runs. Each write is atomic, and all mail arrives exactly once.
func TestTwoProcessesOnOneHome(t *testing.T) {
	const each = 15
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	cli := testkit.Must(Open(context.Background(), alpha.opts)) // a separate database handle, like another process
	defer cli.Close()
	cli.lan.port.Store(alpha.lan.port.Load())
	// SQLite's write lock has no queue, so the loops below can starve one handle for a long time.
	for _, h := range []*Host{alpha.Host, cli} {
		testkit.Must(h.db.WriteValue(t.Context(), func(t *hostdb.Tx) (int64, error) {
			return t.Value[int64](fmt.Sprint("PRAGMA busy_timeout = ", testkit.Timeout.Milliseconds()))
		}))
	}
	ctx := context.Background()
	var wg sync.WaitGroup
	var mu sync.Mutex
	var out, in []string
	note := func(list *[]string, id string) { mu.Lock(); *list = append(*list, id); mu.Unlock() }
	send := func(h *Host, to string, list *[]string) {
		for i := range each {
			s, err := h.Send(ctx, Draft{From: "builder", To: []string{"reviewer@" + to}, Subject: fmt.Sprint(i), Body: "the body of it"})
			if err != nil {
				t.Errorf("send: %v", err)
				return
			}
			note(list, s.ID)
		}
	}
	wg.Go(func() { send(cli, "beta", &out) })
	wg.Go(func() { send(alpha.Host, "beta", &out) })
	wg.Go(func() { send(beta.Host, "alpha", &in) })
	done := make(chan struct{})
	var loops sync.WaitGroup
	loop := func(what string, fn func() error) {
		loops.Go(func() {
			for {
				if err := fn(); err != nil {
					t.Errorf("%s: %v", what, err)
					return
				}
				select {
				case <-done:
					return
				default:
				}
			}
		})
	}
	tick := func(h *Host) func() error { return func() error { _, err := h.Tick(ctx); return err } }
	loop("the daemon's tick", tick(alpha.Host))
	loop("another tick", tick(cli))
	loop("beta's tick", tick(beta.Host))
	loop("reading and acking", func() error {
		list, err := cli.Inbox(ctx, "reviewer", "", false, 10)
		for _, m := range list {
			if err == nil {
				_, err = cli.Read(ctx, "reviewer", m.ID)
			}
			if err == nil {
				_, err = cli.Ack(ctx, "reviewer", m.ID, "done", "")
			}
		}
		return err
	})
	loop("looking", func() error {
		_, err := cli.SentMails(ctx, 100)
		_, err2 := cli.pruneMail(ctx, PruneOptions{Age: 1000 * time.Hour})
		return errors.Join(err, err2)
	})
	wg.Wait()
	close(done)
	loops.Wait()
	settle(alpha, beta)
	testkit.Equal(t, "sent", len(out), 2*each)
	for _, id := range out {
		testkit.Equal(t, id, beta.copiesOf(id), 1)
	}
	for _, id := range in {
		testkit.Equal(t, id, alpha.copiesOf(id), 1)
	}
	testkit.Equal(t, "at beta", beta.inbox(), 2*each)
	testkit.Equal(t, "at alpha", alpha.inbox(), each)
	testkit.Equal(t, "alerts", len(alpha.alerts("builder"))+len(beta.alerts("builder")), 0)
}
