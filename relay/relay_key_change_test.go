package relay_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func put(t *testing.T, path, text string) {
	t.Helper()
	testkit.Succeeds(t, "write", os.WriteFile(path, []byte(text), 0o600))
}

// KeepOldKey never loses or overwrites a file.
func TestKeepOldKey(t *testing.T) {
	t.Parallel()
	old, now := testkit.Must(wire.GenerateKey()), testkit.Must(wire.GenerateKey())
	fp := old.Public().Fingerprint()
	for _, tt := range []struct {
		name, text, want string
		there            map[string]string
	}{
		{"nothing", "", "", nil},
		{"the new key", string(wire.FormatKeyFile(now)), "", nil},
		{"another key", old.Seed(), "relay.key." + fp + ".old", nil},
		{"no key", "junk", "relay.key.unreadable.old", nil},
		{"kept before", old.Seed(), "relay.key." + fp + ".old", map[string]string{"relay.key." + fp + ".old": old.Seed()}},
		{"another file of that name", old.Seed(), "relay.key." + fp + ".2.old", map[string]string{"relay.key." + fp + ".old": "other"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			if tt.text != "" {
				put(t, filepath.Join(dir, relay.KeyFile), tt.text)
			}
			for name, text := range tt.there {
				put(t, filepath.Join(dir, name), text)
			}
			kept, err := relay.KeepOldKey(dir, now.Public())
			testkit.Succeeds(t, "keep", err)
			want := ""
			if tt.want != "" {
				want = filepath.Join(dir, tt.want)
				testkit.Equal(t, "kept", string(testkit.Must(os.ReadFile(want))), tt.text)
			}
			testkit.Equal(t, "name", kept, want)
			for name, text := range tt.there {
				testkit.Equal(t, name, string(testkit.Must(os.ReadFile(filepath.Join(dir, name)))), text)
			}
		})
	}
}

// FinishRekey installs a staged key if the store is bound to it. It keeps any other under a
// new name, because that may be the only copy.
func TestFinishRekey(t *testing.T) {
	t.Parallel()
	old, next := testkit.Must(wire.GenerateKey()), testkit.Must(wire.GenerateKey())
	dir := t.TempDir()
	testkit.Succeeds(t, "put", relay.PutKey(dir, old))
	testkit.Succeeds(t, "put again", relay.PutKey(dir, old))
	if err := relay.PutKey(dir, next); !errors.Is(err, relay.ErrKeyConflict) {
		t.Errorf("another key: got %v; want ErrKeyConflict", err)
	}
	load := func() wire.PublicKey {
		key, _, err := relay.LoadKey(dir, "", true)
		testkit.Succeeds(t, "load", err)
		return key.Public()
	}
	testkit.Succeeds(t, "stage", relay.StageKey(dir, testkit.Must(wire.GenerateKey())))
	testkit.Succeeds(t, "stage another", relay.StageKey(dir, next))
	testkit.Equal(t, "staged", relay.KeyStaged(dir), true)
	finished, kept, err := relay.FinishRekey(dir, old.Public())
	testkit.Succeeds(t, "finish for the old key", err)
	testkit.Equal(t, "finished", finished, false)
	testkit.Equal(t, "staged", relay.KeyStaged(dir), false)
	testkit.Equal(t, "key", load(), old.Public())
	unused := filepath.Join(dir, "relay.key."+next.Public().Fingerprint()+".unused")
	testkit.Equal(t, "set aside as", kept, unused)
	testkit.Equal(t, "set aside", testkit.Must(relay.ReadKey(unused)).Public(), next.Public())
	testkit.Equal(t, "its mode", testkit.Must(os.Stat(unused)).Mode().Perm(), 0o600)
	testkit.Succeeds(t, "stage it again", relay.StageKey(dir, next))
	_, kept, err = relay.FinishRekey(dir, old.Public())
	testkit.Succeeds(t, "set it aside again", err)
	testkit.Equal(t, "set aside once", kept, unused)
	put(t, unused, "another file")
	testkit.Succeeds(t, "stage it again", relay.StageKey(dir, next))
	_, kept, err = relay.FinishRekey(dir, old.Public())
	testkit.Succeeds(t, "set it aside beside another file", err)
	testkit.Equal(t, "the other file", string(testkit.Must(os.ReadFile(unused))), "another file")
	testkit.Equal(t, "set aside", testkit.Must(relay.ReadKey(kept)).Public(), next.Public())

	testkit.Succeeds(t, "stage", relay.StageKey(dir, next))
	finished, kept, err = relay.FinishRekey(dir, next.Public())
	testkit.Succeeds(t, "finish", err)
	testkit.Equal(t, "finished", finished, true)
	testkit.Equal(t, "key", load(), next.Public())
	testkit.Equal(t, "kept", testkit.Must(relay.ReadKey(kept)).Public(), old.Public())
	finished, _, err = relay.FinishRekey(dir, next.Public())
	testkit.Succeeds(t, "finish twice", err)
	testkit.Equal(t, "finished", finished, false)

	put(t, filepath.Join(dir, "relay.key.next"), "junk")
	if _, _, err := relay.FinishRekey(dir, next.Public()); !errors.Is(err, relay.ErrKeyFile) {
		t.Errorf("invalid staged key: got %v; want ErrKeyFile", err)
	}
}
