package restore

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const pageBytes = 8192

// refusals is a stopped store with many revocations and denials, and a backup from before
// them.
type refusals struct {
	db     []byte
	backup string
	want   revocation.Record
	live   int64
}

// manyRefusals has enough hosts and denials for tables of several pages. Only the
// revocation of alpha is logged.
func manyRefusals(t *testing.T) refusals {
	t.Helper()
	dir := t.TempDir()
	s := backuptest.FilledStore(t, dir)
	host := func(i int) wire.PublicKey { return storetest.Key(fmt.Sprint("host", i)) }
	backuptest.Update(t, s, func(tx store.Tx) (err error) {
		for i := range 150 {
			err = errors.Join(err, backuptest.Enrol(tx, host(i), fmt.Sprint("host", i), strings.Repeat("o", 40), backuptest.Day0))
		}
		return errors.Join(err, tx.AddDenial(store.Denial{HostFP: host(1).Fingerprint(), Reason: "before", Source: "operator", AddedAt: backuptest.Day0}))
	})
	r := refusals{backup: filepath.Join(t.TempDir(), "backup.db")}
	if _, err := folderOf(t, s).Create(t.Context(), s, r.backup, nil); err != nil {
		t.Fatal(err)
	}
	alpha, beta, later := backuptest.Key("alpha").Public(), backuptest.Key("beta"), backuptest.Day0.Add(time.Hour)
	backuptest.PutItem(t, s, beta.Public(), "newer", 20000)
	enc, err := wire.GenerateEncKey()
	if err != nil {
		t.Fatal(err)
	}
	backuptest.Update(t, s, func(tx store.Tx) error {
		_, err := tx.Revoke(alpha, later)
		for i := 0; i < 150; i += 3 {
			_, e := tx.Revoke(host(i), later)
			err = errors.Join(err, e,
				tx.AddDenial(store.Denial{HostFP: host(i + 2).Fingerprint(), Reason: strings.Repeat("why", 40), Source: "operator", AddedAt: later}),
				tx.AddDenial(store.Denial{ClientID: fmt.Sprint("client", i), Reason: "listed", Source: "issuer", AddedAt: later, Until: day2.Add(time.Hour)}))
		}
		next := backuptest.Key("new beta")
		_, e := tx.Rotate(store.Rotation{Old: beta.Public(), New: next.Public(), Name: "beta", Record: wire.MakeRotation(beta, next, "beta", enc.Public(), later), At: later})
		totals, e2 := tx.Totals()
		r.live = totals.Enrolments
		return errors.Join(err, e, e2,
			tx.AppendLog(later, "revoke", fmt.Appendf(nil, `{"host":{"key":%q,"fingerprint":%q}}`, alpha, alpha.Fingerprint())))
	})
	r.want, err = s.RevocationRecord(t.Context())
	if err := errors.Join(err, s.Close(), sqlite.Checkpoint(filepath.Join(dir, sqlite.FileName))); err != nil {
		t.Fatal(err)
	}
	r.db = backuptest.ReadFile(t, filepath.Join(dir, sqlite.FileName))
	return r
}

// restore restores over db with --force and returns the result's access record.
func (r refusals) restore(t *testing.T, db []byte) (receipt Receipt, got revocation.Record, dir string) {
	t.Helper()
	dir = t.TempDir()
	backuptest.WriteFile(t, filepath.Join(dir, sqlite.FileName), db)
	receipt, err := restoreInto(t, dir, r.backup, func(o *testOptions) { o.Force = true })
	if err != nil {
		t.Fatal(err)
	}
	got, _ = restoredStore(t, dir)
	return receipt, got, dir
}

// readmitted lists the refusals that got lacks.
func (r refusals) readmitted(got revocation.Record) (list []string) {
	for _, want := range r.want.Revoked {
		if !slices.ContainsFunc(got.Revoked, func(e revocation.Enrolment) bool { return e.Key == want.Key }) {
			list = append(list, want.Name)
		}
	}
	for _, want := range r.want.Denials {
		if !slices.ContainsFunc(got.Denials, func(d revocation.Denial) bool {
			return d.HostFP == want.HostFP && d.ClientID == want.ClientID && (d.Until.IsZero() || !want.Until.IsZero() && !d.Until.Before(want.Until))
		}) {
			list = append(list, fmt.Sprint("denial ", want.ID))
		}
	}
	return list
}

// No single damaged page readmits a host or revokes a live one.
//
//test:slow
func TestRestoreOverEachDamagedPage(t *testing.T) {
	t.Parallel()
	r := manyRefusals(t)
	fill := func(b []byte, random *rand.Rand) {
		for i := range b {
			b[i] = byte(random.Uint32())
		}
	}
	for i, damage := range []struct {
		name  string
		apply func(page []byte, random *rand.Rand)
	}{
		{"random", fill},
		{"zeroed", func(page []byte, _ *rand.Rand) { clear(page) }},
		{"one sector", func(page []byte, random *rand.Rand) { fill(page[512*random.IntN(16):][:512], random) }},
		{"a header bit", func(page []byte, random *rand.Rand) { page[random.IntN(24)] ^= 1 << random.IntN(8) }},
	} {
		for n := range len(r.db) / pageBytes {
			t.Run(fmt.Sprintf("page %d %s", n+1, damage.name), func(t *testing.T) {
				// The quick cases damage each page in one way, and always randomise the first
				// seven, which hold the header, meta, enrolments and deny.
				storetest.SkipUnlessQuick(t, n%4 == i || n < 7 && damage.name == "random")
				t.Parallel()
				db := slices.Clone(r.db)
				damage.apply(db[n*pageBytes:][:pageBytes], rand.New(rand.NewPCG(1, uint64(n))))
				receipt, got, dir := r.restore(t, db)
				rotationLost := slices.ContainsFunc(receipt.Warnings, func(w string) bool { return strings.HasPrefix(w, "table rotations ") })
				if list := r.readmitted(got); len(list) > 0 || len(got.Revoked) != len(r.want.Revoked) || !rotationLost && receipt.After.Enrolments != r.live {
					t.Errorf("got %q readmitted, %d revoked and %d live; want none, %d and %d; warnings: %q",
						list, len(got.Revoked), receipt.After.Enrolments, len(r.want.Revoked), r.live, receipt.Warnings)
				}
				if err := errors.Join(got.Validate(), sqlite.Checkpoint(filepath.Join(dir, sqlite.FileName))); err != nil {
					t.Error(err)
				}
				if report, err := backup.Verify(t.Context(), filepath.Join(dir, sqlite.FileName), backup.VerifyOptions{}); err != nil || !report.Good {
					t.Errorf("the restored store would fail its next backup: %s, %v", report.Fault(), err)
				}
			})
		}
	}
}

func TestRestoreNamesWhatItCouldNotRead(t *testing.T) {
	t.Parallel()
	r := manyRefusals(t)
	path := filepath.Join(t.TempDir(), sqlite.FileName)
	backuptest.WriteFile(t, path, r.db)
	without := func(names ...string) []byte {
		db := slices.Clone(r.db)
		for _, name := range names {
			clear(db[(backuptest.RootPage(t, path, name)-1)*pageBytes:][:pageBytes])
		}
		return db
	}

	t.Run("a mail page", func(t *testing.T) {
		dir := t.TempDir()
		backuptest.WriteFile(t, filepath.Join(dir, sqlite.FileName), without("items"))
		if _, err := restoreInto(t, dir, r.backup, nil); !errors.Is(err, backup.ErrRefused) {
			t.Errorf("without --force: got %v; want a refusal", err)
		}
		preview, err := withLock(t, dir, r.backup, previewRestore, func(o *testOptions) { o.Force = true })
		receipt, got, _ := r.restore(t, without("items"))
		want := fmt.Sprintf("table items of the replaced store could not be read in full (page %d)", backuptest.RootPage(t, path, "items"))
		for _, w := range [][]string{preview.Warnings, receipt.Warnings} {
			if err != nil || len(w) != 2 || !strings.HasPrefix(w[1], want) {
				t.Errorf("got %q, %v; want the damage and %q", w, err, want)
			}
		}
		if !slices.Equal(got.Denials, r.want.Denials) || receipt.Carried.Rotations != 1 || receipt.Carried.LogLines != 1 {
			t.Errorf("got %+v; want every other table merged", receipt.Carried)
		}
	})
	t.Run("an unknown schema format", func(t *testing.T) {
		db := slices.Clone(r.db)
		db[47] = 5
		if _, got, _ := r.restore(t, db); len(r.readmitted(got)) > 0 {
			t.Errorf("got %q readmitted; want none", r.readmitted(got))
		}
	})
	t.Run("a signed record, without --force", func(t *testing.T) {
		dir, db := t.TempDir(), slices.Clone(r.db)
		record := r.want.Rotations[1].Record
		db[strings.Index(string(db), string(record))+len(record)-10] ^= 1
		backuptest.WriteFile(t, filepath.Join(dir, sqlite.FileName), db)
		receipt, err := restoreInto(t, dir, r.backup, nil)
		if err != nil || receipt.Carried.Rotations != 0 || !strings.HasPrefix(receipt.Warnings[len(receipt.Warnings)-1], "table rotations ") {
			t.Fatalf("got %+v, %v; want the rotation left out, with a warning", receipt, err)
		}
		if got, _ := restoredStore(t, dir); len(r.readmitted(got)) > 0 {
			t.Errorf("got %q readmitted; want none", r.readmitted(got))
		}
	})
	t.Run("a truncated file", func(t *testing.T) {
		receipt, _, _ := r.restore(t, r.db[:len(r.db)-100])
		if receipt.Carried.Revocations != 51 {
			t.Errorf("got %+v; want 51 revocations", receipt.Carried)
		}
	})
	t.Run("a revocation in the log alone", func(t *testing.T) {
		db, alpha := without("enrolments_name", "enrolments_fp"), backuptest.Key("alpha").Public()
		for page := range slices.Chunk(db, pageBytes) {
			if strings.Contains(string(page), string(alpha[:])+"alphaowner") {
				clear(page)
			}
		}
		receipt, got, _ := r.restore(t, db)
		if list := r.readmitted(got); slices.Contains(list, "alpha") || len(list) == 0 ||
			!slices.ContainsFunc(receipt.Warnings, func(w string) bool { return strings.Contains(w, "may be admitted again") }) {
			t.Errorf("got %q readmitted and %q; want alpha revoked and a warning about the others", list, receipt.Warnings)
		}
	})
}
