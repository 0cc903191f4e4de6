package sqlite

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
)

// modifiedDump creates a store from a dump, runs queries on it and returns its path.
func modifiedDump(t *testing.T, dump string, queries ...string) string {
	t.Helper()
	dir := restoreDump(t, dump)
	execFile(t, dir, queries...)
	return checkpointedFile(t, dir)
}

func openFile(t *testing.T, path string) *File {
	t.Helper()
	f, err := OpenFile(path, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	})
	return f
}

// A file of an older schema has the digests that older binaries wrote into backup
// manifests. Migration does not change them.
func TestContentsOfOlderSchemas(t *testing.T) {
	t.Parallel()
	sums := map[string]string{
		"schema_001.sql": "173a1615f0719fc0b04491d9bcffa55ca3bf595c55ce503a2a62db91ba9f5fcb",
		"schema_002.sql": "5708c4748c09cbfe27b9b8af6ec959192f6df0c8519a71957d3712d2a8ca6cd0",
		"schema_003.sql": "f7164b81f4631e102ff642a12f382d4a4e7f6ff9a476ced3f7269a15ddc30cda",
		"schema_004.sql": "9603cbc36b1f8694a585ddc61713d13e0ce0d9228662535a8ff04774a535096d",
		"schema_005.sql": "97cf89573fbc67d96604fa76a2f02910d9c9bbdb0531f0aabb0afde7d7c91495",
		"schema_006.sql": "97cf89573fbc67d96604fa76a2f02910d9c9bbdb0531f0aabb0afde7d7c91495",
		"schema_007.sql": "97cf89573fbc67d96604fa76a2f02910d9c9bbdb0531f0aabb0afde7d7c91495",
		"schema_008.sql": "97cf89573fbc67d96604fa76a2f02910d9c9bbdb0531f0aabb0afde7d7c91495",
	}
	sum := func(c Contents) string {
		h := sha256.New()
		for _, name := range slices.Sorted(maps.Keys(c.Parts)) {
			fmt.Fprintln(h, name, c.Parts[name].Rows, c.Parts[name].Digest)
		}
		return fmt.Sprintf("%x", h.Sum(nil))
	}
	for _, dump := range releasedSchemas(t) {
		before, err := openFile(t, checkpointedFile(t, restoreDump(t, dump))).Contents(t.Context(), ContentsOptions{Wires: true})
		if want := sums[filepath.Base(dump)]; err != nil || sum(before) != want {
			t.Errorf("%s: got %s, %v; want %s", dump, sum(before), err, want)
		}
		after := mustContents(t, mustOpen(t, testOptions(restoreDump(t, dump))), ContentsOptions{})
		if d := differing(before, after); d != nil || before.Live != after.Live || before.Revoked != after.Revoked {
			t.Errorf("%s: migrated, got %v different, %d live and %d revoked; want all as it was", dump, d, after.Live, after.Revoked)
		}
	}
}

// A file of an older schema can be read without migration, including its hosts and the
// signer of a sender list that a rotation moved before an import.
func TestFilesOfOlderSchemas(t *testing.T) {
	t.Parallel()
	mallory := storetest.Key("mallory")
	for _, dump := range releasedSchemas(t) {
		f := openFile(t, modifiedDump(t, dump, fmt.Sprintf(`UPDATE sender_lists SET record = CAST('{"host_pubkey":"%s"}' AS BLOB)`, mallory)))
		if err := f.View(func(r store.Reader) error {
			e, err := r.Enrolment(mallory)
			list, err2 := r.LiveByName("alpha", 9)
			one, err3 := r.LiveInAccount("acme", "alpha")
			if e.Live() || len(list) != 1 || one != list[0] || one.ClientID != "" || !one.SessionEnds.IsZero() {
				t.Errorf("%s: got %+v, %+v, %+v; want mallory revoked and alpha found", dump, e, list, one)
			}
			return errors.Join(err, err2, err3)
		}); err != nil {
			t.Errorf("%s: %v", dump, err)
		}
		lists := 0
		if err := f.Signed(t.Context(), func(s store.Signed) error {
			if s.What == store.SignedSenders {
				lists++
				if !slices.Contains(s.Signers, mallory) {
					t.Errorf("%s: got signers %v; want the revoked key, which the list names", dump, s.Signers)
				}
			}
			return nil
		}); err != nil || lists == 0 {
			t.Errorf("%s: %d lists, %v", dump, lists, err)
		}
		if err := f.Check(t.Context()); err != nil {
			t.Errorf("%s: check: %v", dump, err)
		}
		if n, table, err := f.BadTimes(t.Context()); n != 0 || err != nil {
			t.Errorf("%s: bad times: got %d in %s, %v", dump, n, table, err)
		}
	}
}
