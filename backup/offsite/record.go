package offsite

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	recordFolder = "access"
	keepRecords  = 10       // per store
	maxRecord    = 64 << 20 // several hundred thousand revocations
)

// Access is a store's revocations, denials and key rotations.
type Access = sqlite.Access

// Record is the state that must survive the loss of a store even if it is newer than
// the last backup.
type Record struct {
	Access Access `json:"access"`
	Config []byte `json:"config"` // the configuration file; empty if there is none, nil if unencrypted
}

// envelope is a Record in the bucket.
type envelope struct {
	V         int            `json:"v"` // 1
	Name      string         `json:"name"`
	At        time.Time      `json:"at"`
	RelayKey  wire.PublicKey `json:"relay_pubkey"`
	Encrypted bool           `json:"encrypted"`
	// Digest is equal for equal records and recipients. It is keyed, so that it does not
	// confirm a guess at the contents.
	Digest  string `json:"digest"`
	Payload []byte `json:"payload"` // JSON, then gzip, then age
}

var recordName = regexp.MustCompile(`^(\d{1,15})-(\d{9,15})-(\d{1,9})\.json$`)

// recordRef is what a record's name says.
type recordRef struct {
	store   int64 // when the store was created, in Unix milliseconds
	n       int64 // grows with each record in the folder
	revoked int64 // revoked and rotated keys, a number that never falls in one store
}

func (r recordRef) name() string { return fmt.Sprintf("%d-%09d-%d.json", r.store, r.n, r.revoked) }

func (f *Folder) recordAt(r recordRef) Location { return f.at.join(recordFolder).join(r.name()) }

// listRecords returns the records of all stores, newest first.
func (f *Folder) listRecords(ctx context.Context) (refs []recordRef, err error) {
	list, err := f.client.list(ctx, f.at.join(recordFolder))
	for _, o := range list {
		if m := recordName.FindStringSubmatch(o.name); m != nil {
			number := func(i int) int64 { n, _ := strconv.ParseInt(m[i], 10, 64); return n } // digits, by the pattern
			refs = append(refs, recordRef{number(1), number(2), number(3)})
		}
	}
	slices.SortFunc(refs, func(a, b recordRef) int { return cmp.Compare(b.n, a.n) })
	return refs, err
}

func ofStore(refs []recordRef, created int64) []recordRef {
	return slices.DeleteFunc(slices.Clone(refs), func(r recordRef) bool { return r.store != created })
}

// fullest returns the newest of the records with the most revocations. It is the newest
// record, unless the store was rolled back to a copy that lacks some.
func fullest(refs []recordRef) recordRef {
	return slices.MaxFunc(refs, func(a, b recordRef) int { return cmp.Or(cmp.Compare(a.revoked, b.revoked), cmp.Compare(a.n, b.n)) })
}

// readEnvelope returns a *damagedRecord for a damaged or forged record.
func (f *Folder) readEnvelope(ctx context.Context, ref recordRef) (envelope, error) {
	b, err := f.client.getSmall(ctx, f.recordAt(ref), maxRecord)
	if err != nil {
		return envelope{}, err
	}
	e, err := parseSigned[envelope](f, recordContext, b)
	if err == nil && e.Name != ref.name() {
		err = errors.New("was renamed")
	}
	if err != nil {
		return e, &damagedRecord{fmt.Sprintf("the revocation record %s %v", f.recordAt(ref), err)}
	}
	return e, nil
}

type damagedRecord struct{ text string }

func (d *damagedRecord) Error() string { return d.text }

// Stored describes the newest record after PutRecord.
type Stored struct {
	At time.Time
	// Missing is how many more revoked keys an older record of the store has.
	Missing int64
}

// PutRecord uploads r unless the newest record of its store is intact and equal to it.
// Without recipients it is stored unencrypted and without the configuration file.
func (f *Folder) PutRecord(ctx context.Context, key wire.PrivateKey, r Record, to []age.Recipient, now time.Time) (Stored, error) {
	if len(to) == 0 {
		r.Config = nil
	} else if r.Config == nil {
		r.Config = []byte{}
	}
	plain, err := json.Marshal(r)
	if err != nil {
		return Stored{}, err
	}
	digest := sha256.Sum256([]byte(key.Sign(fmt.Appendf(nil, "%sdigest %v %s", recordContext, to, plain))))
	all, err := f.listRecords(ctx)
	if err != nil {
		return Stored{}, err
	}
	ref := recordRef{store: r.Access.StoreCreated.UnixMilli(), n: 1, revoked: int64(len(r.Access.Revoked))}
	if len(all) > 0 {
		ref.n = all[0].n + 1
	}
	e := envelope{V: 1, Name: ref.name(), At: now, RelayKey: key.Public(), Encrypted: len(to) > 0, Digest: hex.EncodeToString(digest[:])}
	older := ofStore(all, ref.store)
	refs := append([]recordRef{ref}, older...)
	stored := Stored{At: now, Missing: fullest(refs).revoked - ref.revoked}
	if len(older) > 0 && older[0].revoked == ref.revoked {
		if last, err := f.readEnvelope(ctx, older[0]); err == nil && last.Digest == e.Digest {
			stored.At = last.At
			return stored, nil
		}
	}
	if e.Payload, err = seal(plain, to); err != nil {
		return Stored{}, err
	}
	signed, err := sign(key, recordContext, e)
	if err != nil {
		return Stored{}, err
	}
	if len(signed) > maxRecord {
		return Stored{}, fmt.Errorf("the revocation record has %d MiB, over the limit of %d MiB: remove old denials", len(signed)>>20, maxRecord>>20)
	}
	if err := f.client.putSmall(ctx, f.recordAt(ref), signed); err != nil {
		return Stored{}, err
	}
	// A few at a time keep up without delaying the next record. Prune reports a bucket
	// that refuses deletes.
	for _, old := range refs[min(keepRecords, len(refs)):min(keepRecords+3, len(refs))] {
		if old != fullest(refs) && f.client.remove(ctx, f.recordAt(old)) != nil {
			break
		}
	}
	return stored, nil
}

func seal(plain []byte, to []age.Recipient) ([]byte, error) {
	var zipped, sealed bytes.Buffer
	z := gzip.NewWriter(&zipped)
	_, _ = z.Write(plain) // a buffer does not fail
	if err := z.Close(); err != nil || len(to) == 0 {
		return zipped.Bytes(), err
	}
	w, err := age.Encrypt(&sealed, to...)
	if err != nil {
		return nil, err
	}
	_, _ = zipped.WriteTo(w)
	err = w.Close()
	return sealed.Bytes(), err
}

func (e envelope) open(ids []age.Identity) (r Record, err error) {
	var in io.Reader = bytes.NewReader(e.Payload)
	switch {
	case e.V != 1:
		return r, errors.New("a newer version of agentmbx wrote it")
	case e.Encrypted && len(ids) == 0:
		return r, backup.ErrEncrypted
	case e.Encrypted:
		if in, err = age.Decrypt(in, ids...); err != nil {
			return r, errors.New("it is encrypted to another age identity")
		}
	}
	if in, err = gzip.NewReader(in); err != nil {
		return r, err
	}
	err = json.NewDecoder(in).Decode(&r)
	return r, err
}

// HasRecords reports whether the folder has a record of any store.
func (f *Folder) HasRecords(ctx context.Context) (bool, error) {
	refs, err := f.listRecords(ctx)
	return len(refs) > 0, err
}

// Records returns, oldest first, the records to merge into a backup of the store that
// was created at the given time: that store's newest, and the newest of all if the
// relay has started another store since. It falls back past a damaged record with a
// warning, and returns an error if a store has no intact one.
func (f *Folder) Records(ctx context.Context, storeCreated time.Time, ids []age.Identity) (records []Record, warnings []string, err error) {
	all, err := f.listRecords(ctx)
	if err != nil || len(all) == 0 {
		return nil, nil, err
	}
	for _, created := range slices.Compact([]int64{storeCreated.UnixMilli(), all[0].store}) {
		refs := ofStore(all, created)
		var found []Record
		for atLeast := int64(0); len(refs) > 0; refs = refs[1:] {
			if len(found) > 0 && (refs[0] != fullest(refs) || refs[0].revoked < atLeast) {
				continue
			}
			e, err := f.readEnvelope(ctx, refs[0])
			if errors.As(err, new(*damagedRecord)) && (len(refs) > 1 || len(found) > 0) {
				warnings = append(warnings, err.Error()+": an older one is used, so check the latest revocations and blocks")
				continue
			} else if err != nil {
				return nil, nil, err
			}
			r, err := e.open(ids)
			if err != nil {
				return nil, nil, fmt.Errorf("open the revocation record %s: %w", f.recordAt(refs[0]), err)
			}
			found, atLeast = append(found, r), refs[0].revoked+1
		}
		slices.Reverse(found)
		records = append(records, found...)
	}
	return records, warnings, nil
}
