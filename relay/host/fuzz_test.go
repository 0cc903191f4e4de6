package host

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// FuzzKeysFile checks that keys.json is either read completely or rejected with ErrBadKeys,
// and that keys survive being written and read again.
func FuzzKeysFile(f *testing.F) {
	dir := f.TempDir()
	path, again := filepath.Join(dir, hostdir.KeysFile), filepath.Join(dir, "again.json")
	k := testkit.Must(hostdir.NewKeyring())
	testkit.NoError(f, k.Write(path))
	f.Add(testkit.Must(os.ReadFile(path)))
	next := testkit.Must(k.Next("alpha", t0))
	testkit.NoError(f, next.Write(path))
	f.Add(testkit.Must(os.ReadFile(path)))
	f.Add([]byte(`{"v":1,"host_key":"","enc_key":"","retired_enc_keys":null,"rotations":["{}"]}`))
	f.Add([]byte(`{}`))
	f.Add([]byte(nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		testkit.NoError(t, os.WriteFile(path, data, 0o600))
		k, err := hostdir.ReadKeys(path)
		if err != nil {
			if !errors.Is(err, hostdir.ErrBadKeys) && len(data) <= homefile.MaxSize {
				t.Fatalf("got %v; want %v", err, hostdir.ErrBadKeys)
			}
			return
		}
		if k.Key.IsZero() || k.Enc.IsZero() {
			t.Fatal("a keyring without keys was read")
		}
		if len(data) > homefile.MaxSize/2 { // it may be too large to write
			return
		}
		testkit.NoError(t, k.Write(again))
		k2, err := hostdir.ReadKeys(again)
		testkit.NoError(t, err)
		if k2.Key.Seed() != k.Key.Seed() || k2.Enc.Seed() != k.Enc.Seed() || len(k2.Retired) != len(k.Retired) || len(k2.Rotations) != len(k.Rotations) {
			t.Fatal("what was written is not what was read")
		}
	})
}

// FuzzConfigFile checks that config.json either has a valid host name or is rejected.
func FuzzConfigFile(f *testing.F) {
	home := f.TempDir()
	for _, s := range []string{
		`{"v":1,"host":"alpha"}`, `{"v":1,"host":"alpha","relay":"https://relay.example.org"}`,
		`{"v":2,"host":"alpha"}`, `{"v":1,"host":""}`, `{"v":1,"host":"a b","relay":7}`, `null`, `[]`, ``,
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		testkit.NoError(t, os.WriteFile(filepath.Join(home, hostdir.ConfigFile), data, 0o600))
		c, err := hostdir.ReadConfig(home)
		if err != nil {
			testkit.Contains(t, "error", err.Error(), hostdir.ConfigFile)
			return
		}
		if c.V != 1 || !wire.ValidHostName(c.Host) {
			t.Fatalf("got %+v; want a configuration that names a host", c)
		}
		testkit.NoError(t, hostdir.WriteConfig(home, c))
		testkit.Equal(t, "written and read", testkit.Must(hostdir.ReadConfig(home)), c)
	})
}

// tables lists the tables that incoming mail can change.
var tables = []string{"messages", "deliveries", "mailboxes", "receipts_out", "pruned_ids", "confirmations", "outbox", "relay_sent", "routes", "wires"}

// contents returns the row count of each of those tables, as text.
func contents(t *hostdb.Tx) (rows string, err error) {
	var b strings.Builder
	for _, table := range tables {
		var n int64
		if _, err := t.Get("SELECT count(*) FROM "+table, nil, &n); err != nil {
			return "", err
		}
		b.WriteString(table + " " + time.Duration(n).String() + " ")
	}
	return b.String(), nil
}

// errUndo rolls back a fuzz transaction, so that every input sees the same database.
var errUndo = errors.New("undo")

// FuzzItem gives a host arbitrary bytes as mail, a receipt and an expiry notice. The host
// must not panic, must return a result that the protocol defines, and must store nothing
// that it rejects.
func FuzzItem(f *testing.F) {
	ctx := context.Background()
	o := Options{Home: filepath.Join(f.TempDir(), "beta"), Now: func() time.Time { return t0 }}
	testkit.NoError(f, Init(ctx, o, "beta"))
	h := testkit.Must(Open(ctx, o))
	f.Cleanup(func() { testkit.NoError(f, h.Close()) })
	alpha, relayKey := wiretest.NewHost("alpha"), testkit.Must(wire.GenerateKey())
	testkit.NoError(f, h.db.Write(ctx, func(t *hostdb.Tx) error { return h.addPeer(t, "alpha", alpha.Pub(), "", deadAddr) }))
	sent := testkit.Must(h.Send(ctx, Draft{From: "builder", To: []string{"reviewer@alpha"}, Subject: "hello", Body: "hello"}))
	beta := &wiretest.Host{Name: "beta", Key: h.self.Keyring().Key, Enc: h.self.Keyring().Enc}
	testkit.NoError(f, h.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.EnsureMailbox(t, "reviewer") }))

	_, good := alpha.Envelope(beta, "hello", "hello")
	f.Add(good)
	_, open := alpha.PlainEnvelope(beta, "hello", "hello")
	f.Add(open)
	_, stranger := wiretest.NewHost("mallory").Envelope(beta, "hello", "hello")
	f.Add(stranger)
	for _, to := range []string{"*", "role:reviewer", "reviewer", "nobody-here", "reviewer@elsewhere", "x@beta"} {
		e := alpha.Draft(beta, "hello", "hello")
		e.To = []string{to}
		_, raw := alpha.Seal(e, beta)
		f.Add(raw)
	}
	f.Add(receiptOf(alpha.Key, sent.ID, "reviewer@alpha", "read", 1))
	f.Add(receiptOf(alpha.Key, wire.NewID(t0), "reviewer@alpha", "read", 1))
	_, notice := wire.MakeExpiryNotice(relayKey, sent.ID, alpha.Pub(), t0, t0)
	f.Add(notice)
	f.Add([]byte(`{}`))
	f.Add([]byte(`{"id":"` + wire.NewID(t0) + `"}`))
	f.Fuzz(func(t *testing.T, raw []byte) {
		judge := func(what string, fn func(x *hostdb.Tx) (string, error)) {
			err := h.db.Write(ctx, func(x *hostdb.Tx) error {
				before, err := contents(x)
				testkit.NoError(t, err)
				result, err := fn(x)
				testkit.NoError(t, err)
				after, err := contents(x)
				testkit.NoError(t, err)
				rejected := result != resultAccepted && result != resultDuplicate && result != resultStale
				switch {
				case rejected && !strings.HasPrefix(result, "rejected:"):
					t.Fatalf("%s: got %q; want a word of the protocol", what, result)
				case rejected && before != after:
					t.Fatalf("%s: %q left something: %s, then %s", what, result, before, after)
				}
				if what == "notice" || what == "receipt" {
					return errUndo
				}
				// Receiving it again must report a duplicate.
				if result == resultAccepted {
					second, err := fn(x)
					testkit.NoError(t, err)
					testkit.Equal(t, what+" again", second, resultDuplicate)
				}
				return errUndo
			})
			if !errors.Is(err, errUndo) {
				t.Fatalf("%s: got %v", what, err)
			}
		}
		judge("envelope over a relay", func(x *hostdb.Tx) (string, error) { _, r, err := h.receiveEnvelope(x, raw, "", true); return r, err })
		judge("envelope over the LAN", func(x *hostdb.Tx) (string, error) {
			_, r, err := h.receiveEnvelope(x, raw, "alpha", false)
			return r, err
		})
		// If the input parses as an envelope, sign it as alpha so that it reaches the later checks.
		if e, err := wire.ParseEnvelope(raw); err == nil {
			if sealed, err := wire.Seal(e, beta.Enc.Public(), alpha.Key, "alpha"); err == nil {
				judge("envelope signed by a peer", func(x *hostdb.Tx) (string, error) {
					_, r, err := h.receiveEnvelope(x, sealed, "alpha", false)
					return r, err
				})
			}
		}
		judge("receipt", func(x *hostdb.Tx) (string, error) { return h.acceptReceipt(x, raw, "") })
		judge("notice", func(x *hostdb.Tx) (string, error) {
			return h.applyExpiryNotice(x, relayKey.Public(), "expired:"+sent.ID, raw)
		})
		judge("rotation", func(x *hostdb.Tx) (string, error) {
			r, err := h.rotatePeer(x, raw)
			if r == "rotated" {
				r = resultStale
			}
			return r, err
		})
		for _, kind := range []string{wire.KindEnvelope, wire.KindReceipt, wire.KindExpired, ""} {
			if c := claimedHost(kind, raw); c != "" && !wire.ValidHostName(c) {
				t.Fatalf("got %q as the host that is claimed", c)
			}
		}
	})
}

// FuzzCheckPage checks that checkPage accepts a page only if its sequence numbers rise from
// the host's position, end at LastSeq and do not exceed HeadSeq. The stored position
// therefore never skips an item or moves back.
func FuzzCheckPage(f *testing.F) {
	seed := func(after, head, last int64, more bool, seqs ...int64) {
		f.Add(after, head, last, more, testkit.Must(json.Marshal(seqs)))
	}
	seed(0, 3, 3, false, 1, 2, 3)
	seed(2, 3, 3, false, 3)
	seed(3, 3, 3, false)
	seed(0, 3, 2, true, 1, 2)
	seed(0, 3, 3, false, 1, 3, 2)
	seed(5, 3, 5, false)
	seed(0, 1<<53-1, 1<<53-1, true, 1<<53-1)
	f.Fuzz(func(t *testing.T, after, head, last int64, more bool, list []byte) {
		var seqs []int64
		if json.Unmarshal(list, &seqs) != nil {
			return
		}
		p := client.Page{Epoch: "e", HeadSeq: head, LastSeq: last, More: more}
		for _, n := range seqs {
			p.Items = append(p.Items, client.PulledItem{Seq: n})
		}
		err := checkPage(p, after)
		at, rising := after, true
		for _, n := range seqs {
			rising = rising && n > at
			at = n
		}
		good := rising && last == at && head >= at && !(more && len(seqs) == 0)
		var failure *relayError
		switch {
		case good && err != nil:
			t.Fatalf("got %v for a good page", err)
		case !good && !errors.As(err, &failure):
			t.Fatalf("got %v for a page that contradicts itself", err)
		case !good:
			testkit.Equal(t, "state", failure.state, hostdb.RelayBadResponse)
		}
	})
}
