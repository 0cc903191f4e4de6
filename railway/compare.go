package railway

import (
	"context"
	"encoding/json/v2"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A Snapshot records a relay's identity. A restore keeps the key and changes the epoch.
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

	// MaxSnapshot is the size limit of a snapshot file, in bytes.
	MaxSnapshot = 16 << 10

	requestTimeout  = 10 * time.Second
	pollInterval    = 2 * time.Second
	minFirstTimeout = time.Second // for the first request, however short the wait is
)

// ErrSnapshot means that a file is not a snapshot of a supported version.
var ErrSnapshot = errors.New("not a snapshot written by agentmbx railway snapshot")

// CheckURL returns an error if url is not a valid relay URL. The error does not quote it.
func CheckURL(url string) error {
	_, err := client.ParseURL(url)
	return err
}

// TakeSnapshot returns a snapshot of the relay at url. It limits the response's size and does
// not follow redirects.
func TakeSnapshot(ctx context.Context, url string, now time.Time) (Snapshot, error) {
	base, err := client.ParseURL(url)
	if err != nil {
		return Snapshot{}, err
	}
	c, err := client.New(base, client.Options{Timeout: requestTimeout})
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

// ParseSnapshot parses a file that "agentmbx railway snapshot" wrote. Errors do not quote
// its contents.
func ParseSnapshot(b []byte) (s Snapshot, err error) {
	err = input.JSON(b, &s, json.RejectUnknownMembers(true))
	switch key, keyErr := wire.ParsePublicKey(s.RelayKey); {
	case err != nil:
	case s.V != 1 || s.Type != snapshotType:
		err = input.BadField(b, "type", "or version is wrong")
	case keyErr != nil:
		err = input.BadField(b, "relay_pubkey", "is not a valid key")
	case key.Fingerprint() != s.Fingerprint:
		err = input.BadField(b, "fingerprint", "does not match the key")
	case s.Epoch == "" || !isOneLine(s.Epoch):
		err = input.BadField(b, "epoch", "is missing or not printable")
	case !isOneLine(s.Version):
		err = input.BadField(b, "version", "is not printable")
	case !isOneLine(s.URL):
		err = input.BadField(b, "url", "is not printable")
	default:
		return s, nil
	}
	return Snapshot{}, fmt.Errorf("%w: %w", ErrSnapshot, err)
}

// Verdict is the outcome of a comparison.
type Verdict string

// The verdicts. Only Restored means success.
const (
	Restored   Verdict = "restored"   // the same key with a new epoch
	SameEpoch  Verdict = "same epoch" // nothing was restored, at least not by agentmbx
	OtherKey   Verdict = "other key"  // a different relay, which every host will reject
	NoResponse Verdict = "no answer"
)

// Comparison is the result of [Compare].
type Comparison struct {
	Verdict Verdict       `json:"verdict"`
	Before  Snapshot      `json:"before"`
	After   *Snapshot     `json:"after"`           // the last response; nil if there was none
	Error   string        `json:"error,omitempty"` // the last attempt's error, if it failed
	Took    time.Duration `json:"took_ns"`
	Tries   int           `json:"tries"`
}

// Text describes the verdict and the next step.
func (c Comparison) Text() string {
	switch c.Verdict {
	case Restored:
		return fmt.Sprintf("restored: the same relay key %s and a new epoch %s (was %s)", c.Before.Fingerprint, c.After.Epoch, c.Before.Epoch)
	case SameEpoch:
		text := fmt.Sprintf("the epoch is still %s, so nothing was restored; set MBX_RELAY_RESTORE_FROM to a backup that agentmbx relay log --op restore does not list yet, and redeploy", c.Before.Epoch)
		if c.Error != "" {
			text += "; the last attempt failed: " + c.Error
		}
		return text
	case OtherKey:
		return fmt.Sprintf("the relay key changed to %s (was %s), so every host will reject the relay; set MBX_RELAY_KEY to the previous key, or check the URL", c.After.Fingerprint, c.Before.Fingerprint)
	}
	return "no response: " + c.Error + "; check the URL and the deployment's log"
}

// Compare calls fetch, at least once, until the epoch changes or wait has passed. It stops
// at once if the key differs. progress, which may be nil, receives each change of status.
func Compare(ctx context.Context, before Snapshot, wait time.Duration, fetch func(context.Context) (Snapshot, error), progress func(string)) (Comparison, error) {
	began := time.Now()
	end := time.NewTimer(wait)
	defer end.Stop()
	again := time.NewTicker(pollInterval)
	defer again.Stop()
	c := Comparison{Verdict: NoResponse, Before: before}
	reported := ""
	for left := max(wait, minFirstTimeout); ; left = wait - time.Since(began) {
		if wait == 0 {
			left = requestTimeout
		}
		trying, stop := context.WithTimeout(ctx, left)
		after, err := fetch(trying)
		timedOut := err != nil && trying.Err() != nil
		stop()
		c.Tries++
		c.Took = time.Since(began)
		if c.Tries == 1 || !timedOut { // if the wait ended during a request, keep the previous result
			c.applyResult(after, err)
		}
		if err := ctx.Err(); err != nil {
			return c, err
		}
		if c.Verdict == Restored || c.Verdict == OtherKey || c.Took >= wait {
			return c, nil
		}
		if text := c.progressText(); progress != nil && text != reported {
			reported = text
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

// applyResult updates the verdict from the result of one attempt.
func (c *Comparison) applyResult(after Snapshot, err error) {
	c.Error = ""
	switch {
	case err != nil:
		c.Error = oneLine(err.Error())
		return // keep the verdict from the last response
	case after.RelayKey != c.Before.RelayKey:
		c.Verdict = OtherKey
	case after.Epoch == c.Before.Epoch:
		c.Verdict = SameEpoch
	default:
		c.Verdict = Restored
	}
	c.After = &after
}

func (c *Comparison) progressText() string {
	if c.Error != "" {
		return "no response yet: " + c.Error
	}
	return "the epoch has not changed yet"
}
