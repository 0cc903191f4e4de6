package jwks

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

const (
	usableFor    = time.Hour   // measured from the last successful fetch
	missInterval = time.Minute // the minimum time between fetches for unknown key IDs
	maxClockSkew = time.Minute // a set dated further in the future is not used
)

// keySet caches the issuer's keys. A token with a known key never waits while the set is
// current. Other tokens share one fetch at a time, and start at most one a minute.
type keySet struct {
	issuer, url string
	discover    bool // use discovery if there is no key set at url
	fetcher     *fetcher
	store       store.Store
	now         func() time.Time
	log         *slog.Logger

	mu           sync.Mutex
	keys         map[string]publicKey // replaced, never modified
	discovered   string               // the key set's URL, if it came from discovery
	fetchedAt    time.Time
	missAt       time.Time      // when an unknown key ID last started a fetch
	inFlight     *inFlightFetch // the running fetch, or nil
	lastErr      fetchError     // the error of the last fetch, or ""
	failingSince time.Time      // when the current run of failures began
}

// inFlightFetch is a fetch that several callers may wait for. detail and err are set before
// done is closed.
type inFlightFetch struct {
	done   chan struct{}
	detail string
	err    error
}

// findKey returns the key with an ID. If the key is unknown or the set is too old, it waits
// for the running fetch, or starts one if the rate limit allows.
func (s *keySet) findKey(ctx context.Context, kid string) (key publicKey, known, usable bool) {
	s.mu.Lock()
	key, known = s.keys[kid]
	now := s.now()
	if usable = s.isUsable(now); usable && known {
		s.mu.Unlock()
		return key, true, true
	}
	f, due := s.inFlight, s.missDue(now)
	leader := f == nil && due
	if leader {
		s.missAt = now
		f = s.beginFetch()
	}
	s.mu.Unlock()
	switch {
	case leader:
		s.log.Info("fetching the key set for a token", "kid", quoteForLog(kid), "usable", usable)
		s.runFetch(context.WithoutCancel(ctx), f) // other requests share this fetch, so it must outlive this one
	case f == nil:
		return key, known, usable
	default:
		select {
		case <-f.done:
		case <-ctx.Done():
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	key, known = s.keys[kid]
	return key, known, s.isUsable(s.now())
}

// isUsable reports whether the set has keys and is recent enough. The caller holds mu.
func (s *keySet) isUsable(now time.Time) bool {
	age := now.Sub(s.fetchedAt)
	return len(s.keys) > 0 && -maxClockSkew <= age && age < usableFor
}

// missDue reports whether an unknown key ID may start a fetch. It also allows one if the
// clock was set back. The caller holds mu.
func (s *keySet) missDue(now time.Time) bool {
	return now.Before(s.missAt) || now.Sub(s.missAt) >= missInterval
}

// refresh fetches the set regardless of the rate limit, or waits for the running fetch.
func (s *keySet) refresh(ctx context.Context) (string, error) {
	s.mu.Lock()
	f := s.inFlight
	leader := f == nil
	if leader {
		f = s.beginFetch()
	}
	s.mu.Unlock()
	if leader {
		s.runFetch(ctx, f)
		return f.detail, f.err
	}
	select {
	case <-f.done:
		return f.detail, f.err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// beginFetch registers a new fetch. The caller holds mu and must then call runFetch.
func (s *keySet) beginFetch() *inFlightFetch {
	s.inFlight = &inFlightFetch{done: make(chan struct{})}
	return s.inFlight
}

// runFetch performs a registered fetch and wakes its waiters.
func (s *keySet) runFetch(ctx context.Context, f *inFlightFetch) {
	defer func() {
		s.mu.Lock()
		s.inFlight = nil
		s.mu.Unlock()
		close(f.done)
	}()
	f.err = errors.New("the key set fetch was interrupted")
	at := s.now() // date the set from the start of the request
	keys, discovered, err := s.fetchKeys(ctx)
	if err == nil {
		f.detail, f.err = s.replaceKeys(keys, discovered, at), nil
		s.clearFailure()
	} else {
		f.err = fmt.Errorf("fetch the key set: %w", err)
		s.recordFailure(err)
		if !isNoKeys(err) {
			f.err = errors.Join(f.err, s.loadNewerKeys(ctx))
			return
		}
		s.replaceKeys(nil, discovered, at)
	}
	fault.Task(s.log, "save the key set", s.saveKeys(ctx, keys, discovered, at))
}

// recordFailure records a failed fetch. It logs only when the error changes.
func (s *keySet) recordFailure(err error) {
	var t fetchError
	if !errors.As(err, &t) {
		return // a cancellation says nothing about the issuer
	}
	s.mu.Lock()
	changed := t != s.lastErr
	if s.lastErr == "" {
		s.failingSince = s.now()
	}
	s.lastErr = t
	since := s.fetchedAt
	s.mu.Unlock()
	if changed && isNoKeys(err) {
		s.log.Warn("the issuer publishes no usable key; enrolments and renewals fail until it does", "err", string(t))
	} else if changed {
		s.log.Warn("cannot fetch the issuer's key set; enrolments and renewals fail unless the cached keys are under an hour old", "err", string(t), "last_good", since)
	}
}

func (s *keySet) clearFailure() {
	s.mu.Lock()
	failed := s.lastErr != ""
	s.lastErr, s.failingSince = "", time.Time{}
	s.mu.Unlock()
	if failed {
		s.log.Info("the issuer's key set is available again")
	}
}

// replaceKeys installs a new set atomically and returns a summary of the changes.
func (s *keySet) replaceKeys(keys map[string]publicKey, discovered string, at time.Time) (detail string) {
	s.mu.Lock()
	was, moved := s.keys, discovered != s.discovered
	s.keys, s.discovered, s.fetchedAt = keys, discovered, at
	s.mu.Unlock()
	if moved && discovered != "" {
		s.log.Info("discovered the issuer's key set", "jwks_uri", discovered)
	}
	var added, changed, removed []string
	for kid, key := range keys {
		if old, known := was[kid]; !known {
			added = append(added, quoteForLog(kid))
		} else if key.jwk != old.jwk {
			changed = append(changed, quoteForLog(kid))
		}
	}
	for kid := range was {
		if _, stays := keys[kid]; !stays {
			removed = append(removed, quoteForLog(kid))
		}
	}
	detail = display.Plural(len(keys), "key")
	if len(added)+len(changed)+len(removed) == 0 {
		return detail
	}
	for _, kids := range [][]string{added, changed, removed} {
		slices.Sort(kids)
	}
	s.log.Info("the issuer's keys changed", "added", added, "changed", changed, "gone", removed)
	return fmt.Sprintf("%s: %d new, %d changed, %d removed", detail, len(added), len(changed), len(removed))
}

// savedKeySet is the stored form of the key set.
type savedKeySet struct {
	Issuer     string      `json:"issuer"`
	URL        string      `json:"jwks_url"`
	Discovered string      `json:"discovered_url,omitempty"`
	FetchedAt  time.Time   `json:"fetched_at"`
	Keys       []publicJWK `json:"keys"`
}

// saveKeys stores a set, unless another replica has stored a newer one during its fetch.
func (s *keySet) saveKeys(ctx context.Context, keys map[string]publicKey, discovered string, at time.Time) error {
	if s.store == nil { // in Probe
		return nil
	}
	row := savedKeySet{Issuer: s.issuer, URL: s.url, Discovered: discovered, FetchedAt: at, Keys: []publicJWK{}}
	for _, kid := range slices.Sorted(maps.Keys(keys)) {
		row.Keys = append(row.Keys, keys[kid].jwk)
	}
	return s.store.Update(ctx, func(tx store.Tx) error {
		b, err := store.State(tx, state.IssuerKeys)
		if err != nil || s.isNewerSet(b, at) {
			return err
		}
		return store.SetStateJSON(tx, state.IssuerKeys, row)
	})
}

// isNewerSet reports whether a saved set of this issuer was fetched between at and now.
func (s *keySet) isNewerSet(saved []byte, at time.Time) bool {
	var row savedKeySet
	return json.Unmarshal(saved, &row) == nil && s.ownsSaved(row) && row.FetchedAt.After(at) && !row.FetchedAt.After(s.now())
}

// readSaved returns the saved set, or nil.
func (s *keySet) readSaved(ctx context.Context) ([]byte, error) {
	b, err := store.View(ctx, s.store, func(r store.Reader) ([]byte, error) { return r.State(state.IssuerKeys) })
	if errors.Is(err, store.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the saved key set: %w", err)
	}
	return b, nil
}

// loadKeys loads the saved set.
func (s *keySet) loadKeys(ctx context.Context) error {
	b, err := s.readSaved(ctx)
	if b != nil {
		s.useSaved(b)
	}
	return err
}

// loadNewerKeys loads the saved set if another replica has fetched it since this one did, so that
// a replica that cannot reach the issuer also stops using a withdrawn key.
func (s *keySet) loadNewerKeys(ctx context.Context) error {
	if s.store == nil || ctx.Err() != nil { // Probe has no store
		return nil
	}
	b, err := s.readSaved(ctx)
	if s.isNewerSet(b, s.issuerState().FetchedAt) {
		s.useSaved(b)
	}
	return err
}

// useSaved installs a saved set. It ignores one that is unreadable or belongs to another
// issuer or URL.
func (s *keySet) useSaved(b []byte) {
	var row savedKeySet
	if err := json.Unmarshal(b, &row); err != nil {
		s.log.Warn("the saved key set cannot be read; the next fetch replaces it")
		return
	}
	if !s.ownsSaved(row) {
		return
	}
	keys, err := readKeySet(b) // reads only the keys member
	if err != nil && !isNoKeys(err) {
		s.log.Warn("the saved key set cannot be used; the next fetch replaces it", "err", err)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.keys, s.discovered, s.fetchedAt = keys, row.Discovered, row.FetchedAt.UTC()
}

// ownsSaved reports whether the current settings could have fetched a saved set.
func (s *keySet) ownsSaved(row savedKeySet) bool {
	if row.Issuer != s.issuer || row.URL != s.url {
		return false
	}
	if row.Discovered == "" {
		return true
	}
	return s.discover && allowedKeysURL(row.Discovered, s.issuer)
}

func (s *keySet) issuerState() relay.IssuerState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return relay.IssuerState{
		Issuer: s.issuer, URL: cmp.Or(s.discovered, s.url),
		Keys:      append([]string{}, slices.Sorted(maps.Keys(s.keys))...),
		FetchedAt: s.fetchedAt, Usable: s.isUsable(s.now()),
		Trouble: string(s.lastErr), TroubleAt: s.failingSince,
	}
}
