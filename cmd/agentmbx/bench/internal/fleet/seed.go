package fleet

import (
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The shape of a fleet.
const (
	GroupSize      = 10
	MessagesPerDay = 10 // from each host
	rotations      = 12 // of each host
	day            = 24 * time.Hour
)

// What Seed creates in its folder.
const (
	// StoreDir is the relay's folder, with its key and its SQLite store.
	StoreDir = "store"

	hostsFile    = "hosts.gob" // a savedFleet; it is written last
	receiptsFile = "receipts"  // the ID, a space and the signed bytes of each savedReceipt
)

// Summary describes a seeded store.
type Summary struct {
	At           time.Time
	Messages     int64 // in the history, including the outdated ones
	HistoryBytes int64 // how much they added to the store
	StoreBytes   int64
}

type savedFleet struct {
	Summary
	Hosts []identity
}

// identity is what a host keeps in its home.
type identity struct {
	Name      string
	Seed      string // of the private key
	Key       wire.PublicKey
	Enc       wire.EncPublicKey
	Former    []wire.PublicKey // oldest first
	Rotations [][]byte
	Receipts  []savedReceipt
}

// savedReceipt is a receipt that a daemon would push again in a new epoch.
type savedReceipt struct {
	Offset   int64 // in receiptsFile
	Size, To int
}

func (id *identity) mailbox() string { return "reviewer@" + id.Name }

func (id *identity) encAd(key wire.PrivateKey, now time.Time) (ad []byte, sig string) {
	return wire.MakeEncAd(key, id.Name, id.Enc, now, now.Add(wire.EncAdLifetime))
}

// peersOf returns the other hosts of a host's group, in order. The first of a group is its introducer.
func peersOf(host int) (peers []int) {
	for i := range GroupSize {
		if peer := host - host%GroupSize + i; peer != host {
			peers = append(peers, peer)
		}
	}
	return peers
}

// SeededAt returns when Seed filled dir, or an error that matches [os.ErrNotExist] if it did not finish.
func SeededAt(dir string) (time.Time, error) {
	info, err := os.Stat(filepath.Join(dir, hostsFile))
	if err != nil {
		return time.Time{}, err
	}
	return info.ModTime(), nil
}

// seeder is the state of one call of Seed.
type seeder struct {
	savedFleet
	dir  string
	keys []wire.PrivateKey // by host
}

// Seed creates a relay's store and its hosts in dir, which must have neither. hosts must be a
// multiple of GroupSize. The hosts rotated their keys monthly, until their days of history began.
func Seed(ctx context.Context, dir string, hosts, days int) error {
	s := &seeder{dir: dir, keys: make([]wire.PrivateKey, hosts)}
	s.At, s.Hosts = time.Now().UTC().Truncate(time.Millisecond), make([]identity, hosts)
	if err := inParallel(hosts, s.createHost); err != nil {
		return err
	}
	if err := s.storeHosts(ctx); err != nil {
		return fmt.Errorf("store the hosts: %w", err)
	}
	before, err := os.Stat(s.storePath())
	if err != nil {
		return err
	}
	if err := s.storeHistory(ctx, days); err != nil {
		return fmt.Errorf("store the history: %w", err)
	}
	after, err := os.Stat(s.storePath())
	if err != nil {
		return err
	}
	s.StoreBytes, s.HistoryBytes = after.Size(), after.Size()-before.Size()
	return s.save()
}

func (s *seeder) storePath() string { return filepath.Join(s.dir, StoreDir, sqlite.FileName) }

// inParallel calls do for 0 to n-1 on every core.
func inParallel(n int, do func(i int) error) error {
	var g errgroup.Group
	cores := runtime.GOMAXPROCS(0)
	for first := range cores {
		g.Go(func() (err error) {
			for i := first; i < n && err == nil; i += cores {
				err = do(i)
			}
			return err
		})
	}
	return g.Wait()
}

// rotatedAt returns the time of each host's nth rotation, where 0 is its enrolment.
func (s *seeder) rotatedAt(n int) time.Time {
	return s.At.Add(time.Duration(n-rotations-1) * 28 * day)
}

func (s *seeder) createHost(i int) error {
	first, err := load.NewHost(fmt.Sprintf("host-%05d", i))
	if err != nil {
		return err
	}
	id, key := identity{Name: first.Name, Enc: first.Enc.Public()}, first.Key
	for n := range rotations {
		next, err := wire.GenerateKey()
		if err != nil {
			return err
		}
		id.Former = append(id.Former, key.Public())
		id.Rotations = append(id.Rotations, wire.MakeRotation(key, next, id.Name, id.Enc, s.rotatedAt(n+1)))
		key = next
	}
	id.Seed, id.Key = key.Seed(), key.Public()
	s.Hosts[i], s.keys[i] = id, key
	return nil
}

func (s *seeder) storeHosts(ctx context.Context) (err error) {
	_, st, err := OpenStore(ctx, filepath.Join(s.dir, StoreDir))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, st.Close()) }()
	const step = 500 // hosts in a transaction
	return InsertAll(ctx, st, len(s.Hosts), step, s.storeHost)
}

// OpenStore creates a relay's key and store in dir.
func OpenStore(ctx context.Context, dir string) (wire.PrivateKey, *sqlite.Store, error) {
	key, _, err := relay.LoadKey(dir, "", false)
	if err != nil {
		return key, nil, err
	}
	st, err := sqlite.Open(ctx, sqlite.Options{Dir: dir, Key: key.Public()})
	return key, st, err
}

// InsertAll calls insert for 0 to n-1, with step calls per transaction.
func InsertAll(ctx context.Context, st *sqlite.Store, n, step int, insert func(tx store.Tx, i int) error) (err error) {
	for first := 0; first < n && err == nil; first += step {
		err = st.Update(ctx, func(tx store.Tx) (err error) {
			for i := first; i < min(first+step, n) && err == nil; i++ {
				err = insert(tx, i)
			}
			return err
		})
	}
	return err
}

func (s *seeder) storeHost(tx store.Tx, i int) error {
	id, key := &s.Hosts[i], s.keys[i]
	chain := append(slices.Clone(id.Former), id.Key)
	if err := tx.PutEnrolment(store.Enrolment{Key: chain[0], Name: id.Name, AuthorizedBy: "host-key", EnrolledAt: s.rotatedAt(0)}); err != nil {
		return err
	}
	for n, record := range id.Rotations {
		if _, err := tx.Rotate(store.Rotation{Old: chain[n], New: chain[n+1], Name: id.Name, Record: record, At: s.rotatedAt(n + 1)}); err != nil {
			return err
		}
	}
	var peers []wire.PublicKey
	for _, peer := range peersOf(i) {
		peers = append(peers, s.Hosts[peer].Key)
	}
	ad, adSig := id.encAd(key, s.At)
	list, listSig := wire.MakeSenderList(key, peers, s.At)
	return errors.Join(
		tx.PutEncAd(id.Key, store.EncAd{Record: ad, Sig: adSig, At: s.At}),
		tx.PutEncKey(id.Key, id.Name, store.EncKey{EncPub: id.Enc.String(), Sig: key.Sign(wire.EncKeyV1Payload(id.Name, id.Enc)), At: s.At}),
		tx.PutSenderList(store.SenderList{Target: id.Key, Senders: peers, IAT: s.At, Record: list, Sig: listSig}),
		tx.SetSeen(id.Key, s.At),
	)
}

func (s *seeder) save() error {
	path := filepath.Join(s.dir, hostsFile)
	f, err := os.OpenFile(path+".part", os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(gob.NewEncoder(f).Encode(s.savedFleet), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

func readSeed(dir string) (saved savedFleet, err error) {
	f, err := os.Open(filepath.Join(dir, hostsFile))
	if err != nil {
		return saved, err
	}
	defer f.Close()
	if err := gob.NewDecoder(bufio.NewReader(f)).Decode(&saved); err != nil {
		return saved, fmt.Errorf("read %s: %w: delete its folder", f.Name(), err)
	}
	return saved, nil
}
