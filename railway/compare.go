package railway

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A Snapshot is who a relay was at a time: what a restore must keep, and what it
// must change.
type Snapshot struct {
	V           int       `json:"v"`
	Type        string    `json:"type"`
	URL         string    `json:"url"`
	TakenAt     time.Time `json:"taken_at"`
	RelayKey    string    `json:"relay_pubkey"`
	Fingerprint string    `json:"fingerprint"`
	Epoch       string    `json:"epoch"`
	Version     string    `json:"version"`
}

const (
	snapshotType = "relay-snapshot"

	// MaxSnapshot bounds the file of a snapshot, in bytes.
	MaxSnapshot = 16 << 10

	askTime  = 10 * time.Second // for one answer
	askEvery = 2 * time.Second
	askLeast = time.Second // that the first answer gets, however short the wait
)

// ErrSnapshot: a file is no snapshot, or one of another version.
var ErrSnapshot = errors.New("not a snapshot of agentmbx railway snapshot")

// CheckURL refuses what cannot be a relay's URL. Its error repeats nothing of it.
func CheckURL(url string) error {
	_, err := relayclient.ParseURL(url)
	return err
}

// Take asks the relay at url who it is. The answer is bounded, and no redirect is
// followed: a relay elsewhere is another one.
func Take(ctx context.Context, url string, now time.Time) (Snapshot, error) {
	base, err := relayclient.ParseURL(url)
	if err != nil {
		return Snapshot{}, err
	}
	c, err := relayclient.New(base, relayclient.Options{Timeout: askTime})
	if err != nil {
		return Snapshot{}, err
	}
	defer c.Close()
	in, err := c.Info(ctx, nil)
	if err != nil {
		return Snapshot{}, err
	}
	return Snapshot{
		V: 1, Type: snapshotType, URL: base, TakenAt: now.UTC().Truncate(time.Second),
		RelayKey: in.RelayKey.String(), Fingerprint: in.RelayKey.Fingerprint(), Epoch: in.Epoch, Version: in.Version,
	}, nil
}

// ParseSnapshot reads a file that snapshot wrote. No error repeats what is in it.
func ParseSnapshot(b []byte) (s Snapshot, err error) {
	err = json.Unmarshal(input.Text(b), &s, json.RejectUnknownMembers(true), jsontext.AllowDuplicateNames(false))
	if err != nil {
		return Snapshot{}, fmt.Errorf("%w: not its JSON", ErrSnapshot)
	}
	if s.V != 1 || s.Type != snapshotType {
		return Snapshot{}, fmt.Errorf("%w: another kind or version of file", ErrSnapshot)
	}
	key, err := wire.ParsePublicKey(s.RelayKey)
	switch {
	case err != nil:
		return Snapshot{}, fmt.Errorf("%w: its relay_pubkey is not a key", ErrSnapshot)
	case key.Fingerprint() != s.Fingerprint:
		return Snapshot{}, fmt.Errorf("%w: its fingerprint is not that of its key", ErrSnapshot)
	case s.Epoch == "" || !line(s.Epoch) || !line(s.Version) || !line(s.URL):
		return Snapshot{}, fmt.Errorf("%w: a member is missing, or no text", ErrSnapshot)
	}
	return s, nil
}

// Verdict is how a comparison ended.
type Verdict string

// The verdicts: Restored alone is good.
const (
	Restored  Verdict = "restored"   // the same key under a new epoch
	SameEpoch Verdict = "same epoch" // nothing was restored, or not by agentmbx
	OtherKey  Verdict = "other key"  // this is another relay: every host stops
	NoAnswer  Verdict = "no answer"
)

// Comparison is a relay before and after.
type Comparison struct {
	Verdict Verdict       `json:"verdict"`
	Before  Snapshot      `json:"before"`
	After   *Snapshot     `json:"after"`           // the last answer, nil when there was none
	Error   string        `json:"error,omitempty"` // of the last try, when it had no answer
	Took    time.Duration `json:"took_ns"`
	Tries   int           `json:"tries"`
}

// Text says what came of it, and what to do.
func (c Comparison) Text() string {
	switch c.Verdict {
	case Restored:
		return fmt.Sprintf("restored: the same relay key %s, and a new epoch %s (was %s)", c.Before.Fingerprint, c.After.Epoch, c.Before.Epoch)
	case SameEpoch:
		text := fmt.Sprintf("the epoch is still %s: nothing was restored; is MBX_RELAY_RESTORE_FROM set, and a path that was not restored before? see agentmbx relay log --op restore", c.Before.Epoch)
		if c.Error != "" {
			text += "; the last try: " + c.Error
		}
		return text
	case OtherKey:
		return fmt.Sprintf("another relay key: %s, was %s; every host stops until it is put right: set MBX_RELAY_KEY to the key of before, or look where this URL leads", c.After.Fingerprint, c.Before.Fingerprint)
	}
	return "no answer: " + c.Error
}

// Compare asks until the relay answers under a new epoch, for as long as wait; at
// least once. Another key ends it at once: no waiting makes that right. progress
// hears what the last answer was, when it is another one than before; it may be nil.
func Compare(ctx context.Context, before Snapshot, wait time.Duration, ask func(context.Context) (Snapshot, error), progress func(string)) (Comparison, error) {
	began := time.Now()
	end := time.NewTimer(wait)
	defer end.Stop()
	again := time.NewTicker(askEvery)
	defer again.Stop()
	c := Comparison{Verdict: NoAnswer, Before: before}
	said := ""
	for left := max(wait, askLeast); ; left = wait - time.Since(began) {
		if wait == 0 {
			left = askTime
		}
		trying, stop := context.WithTimeout(ctx, left)
		after, err := ask(trying)
		over := err != nil && trying.Err() != nil
		stop()
		c.Tries++
		c.Took = time.Since(began)
		if c.Tries == 1 || !over { // else the time was up before an answer, and what was before counts
			c.look(after, err)
		}
		if err := ctx.Err(); err != nil {
			return c, err
		}
		if c.Verdict == Restored || c.Verdict == OtherKey || c.Took >= wait {
			return c, nil
		}
		if text := c.waiting(); progress != nil && text != said {
			said = text
			progress(text)
		}
		select {
		case <-ctx.Done():
			return c, ctx.Err()
		case <-end.C:
			return c, nil
		case <-again.C:
		}
	}
}

// look judges one answer.
func (c *Comparison) look(after Snapshot, err error) {
	c.Error = ""
	switch {
	case err != nil:
		c.Error = strings.Join(strings.Fields(err.Error()), " ")
		return // what it was when it last answered stays
	case after.RelayKey != c.Before.RelayKey:
		c.Verdict = OtherKey
	case after.Epoch == c.Before.Epoch:
		c.Verdict = SameEpoch
	default:
		c.Verdict = Restored
	}
	c.After = &after
}

func (c *Comparison) waiting() string {
	if c.Error != "" {
		return "no answer yet: " + c.Error
	}
	return "still the epoch of before"
}
