package host

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (h *testHost) keysPath() string { return filepath.Join(h.opts.Home, hostdir.KeysFile) }

// writeAgedKeys writes keys.json as release 0.9.0 would after n rotations, and reopens the home.
func (h *testHost) writeAgedKeys(n int) {
	key, enc := h.self.Keyring().Key, h.self.Keyring().Enc
	retired, rotations := []string{}, []string{}
	for range n {
		next := testkit.Must(wire.GenerateKey())
		rotations = append(rotations, string(wire.MakeRotation(key, next, h.Name(), enc.Public(), h.now())))
		key, retired = next, append(retired, enc.Seed())
	}
	doc := map[string]any{"v": 1, "host_key": key.Seed(), "enc_key": enc.Seed(), "retired_enc_keys": retired, "rotations": rotations}
	testkit.NoError(h.w.t, homefile.Write(h.keysPath(), testkit.Must(json.MarshalIndent(doc, "", "  "))))
	h.reopen()
}

//test:slow
func TestRotationShrinksAnOversizedKeyFile(t *testing.T) {
	const rotations = 1750
	w := newWorld(t)
	h := w.host(strings.Repeat("x", 63))
	size := func() int { return len(testkit.Must(os.ReadFile(h.keysPath()))) }
	h.writeAgedKeys(rotations)
	testkit.Equal(t, "over the limit", size() > homefile.MaxSize, true)
	testkit.Equal(t, "records read", len(h.records()), rotations)

	_, err := h.RotateKey(t.Context())
	testkit.Contains(t, "a rotation that would drop unsent records", fmt.Sprint(err), "has not accepted")
	h.sql("UPDATE rotations SET relay = ?", w.relay.url)
	h.crashAt("rotate:staged", func() { _, _ = h.RotateKey(t.Context()) })
	testkit.Equal(t, "resumed", testkit.Must(h.RotateKey(t.Context())).Resumed, true)
	testkit.Equal(t, "within the limit", size() <= homefile.MaxSize, true)
	testkit.Equal(t, "records in the file", len(h.records()), hostdir.MaxRotations)
	testkit.Equal(t, "records in the database", h.count("rotations"), hostdir.MaxRotations)

	testkit.Equal(t, "state", h.tick().Relay.State, "ok")
	oldest := testkit.Must(wire.ParseRotation(h.records()[hostdir.MaxRotations-1000]))
	published, err := w.relay.Relay.LookUpPeers(t.Context(), []wire.PublicKey{oldest.OldPub}, nil)
	testkit.NoError(t, err)
	testkit.Equal(t, "the newest 1,000 records are published", len(published.Records) > 0, true)
}

func TestOpenDetectsDamagedHistory(t *testing.T) {
	h := newWorld(t).host("laptop")
	firstEnc := h.self.Keyring().Enc.Seed()
	h.rotateTimes(3)
	r := testkit.Must(wire.ParseRotation(h.records()[1]))
	good := testkit.Must(os.ReadFile(h.keysPath()))
	for _, change := range [][2]string{{r.OldSig, r.NewSig}, {"host-rotation", "host-rotatiom"}, {firstEnc, firstEnc[4:]}} {
		testkit.NoError(t, homefile.Write(h.keysPath(), bytes.Replace(good, []byte(change[0]), []byte(change[1]), 1)))
		_, errOpen := Open(t.Context(), h.opts)
		_, errTick := h.Tick(t.Context())
		if !errors.Is(errOpen, hostdir.ErrBadKeys) || !errors.Is(errTick, hostdir.ErrBadKeys) {
			t.Errorf("got %v from Open and %v from Tick; want ErrBadKeys", errOpen, errTick)
		}
	}
}

func BenchmarkOpenAfterRotations(b *testing.B) {
	for _, n := range []int{0, 52, 365, hostdir.MaxRotations} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			h := newWorld(b).host("laptop")
			h.writeAgedKeys(n)
			for b.Loop() {
				h.reopen()
			}
		})
	}
}
