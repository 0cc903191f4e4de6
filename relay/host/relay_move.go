package host

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A host follows its relay to a new URL in three durable steps. It stores the proof and pins
// the key for that URL, then changes config.json, and in its next tick moves the rest of its
// state. After a crash, the next tick repeats the step that is missing.

const (
	moveRetry    = time.Minute
	proofTimeout = 5 * time.Second // the pass waits for it
)

// followMove acts on the announcement in the relay's info, which may be nil. The session
// continues at the old URL. An error means a local failure.
func (s *session) followMove(ctx context.Context, signed []byte) error {
	stored, ticked, err := s.loadMove(ctx)
	if err != nil || s.url != ticked || s.url != s.relayURL() {
		return err
	}
	announced, invalid := wire.ParseMove(signed, s.relayKey, "")
	if signed == nil || announced.URL == s.url {
		if stored.From != s.url {
			return nil
		}
		return s.db.Write(ctx, hostdb.Move{}.Save)
	}
	m := hostdb.Move{From: s.url, To: announced.URL, TriedAt: s.now().UnixMilli()}
	sameMove := stored.From == m.From && stored.To == m.To
	triedRecently := s.now().Sub(time.UnixMilli(stored.TriedAt)).Abs() < moveRetry
	couldNotFollow := stored.Problem != "" || s.opts.RelayURL != ""
	if sameMove && triedRecently && couldNotFollow {
		return nil
	}
	newestFact := "move_at " + s.relayKey.String()
	newest, err := hostdb.Load(ctx, s.db, hostdb.Fact, newestFact)
	switch url, _ := relayclient.ParseURL(m.To); {
	case err != nil:
		return err
	case invalid != nil || url == "" || url != m.To:
		m.Problem = "the announcement is malformed, or not signed by the pinned key"
	case wire.FormatTime(announced.At) < newest:
		m.Problem = "the announcement is older than one that this host has followed"
	case strings.HasPrefix(m.From, "https:") && !strings.HasPrefix(m.To, "https:"):
		m.Problem = "a host never moves from HTTPS to HTTP"
	default:
		signInErr := s.checkSignIn()
		proofErr := s.checkProof(ctx, m.To)
		if err := cmp.Or(signInErr, proofErr); err != nil {
			m.Problem = err.Error()
		}
	}
	err = s.db.Write(ctx, func(t *tx) error {
		if m.Problem != "" {
			return m.Save(t)
		}
		if err := m.Save(t); err != nil {
			return err
		}
		if err := m.Pin(t); err != nil {
			return err
		}
		return hostdb.SetFact(t, newestFact, wire.FormatTime(announced.At))
	})
	// Leave config.json alone if it is overridden, or if a command has just changed it.
	if err != nil || m.Problem != "" || s.opts.RelayURL != "" || s.self.Changed() || s.url != s.relayURL() {
		return err
	}
	s.crashPoint("move:proved")
	if err := s.self.SetRelay(m.To); err != nil { // a read-only file must not stop the mail
		m.Problem = err.Error()
		return s.db.Write(ctx, m.Save)
	}
	s.requestTick()
	return nil
}

// loadMove returns the stored move, and the URL that the last tick used.
func (e *env) loadMove(ctx context.Context) (m hostdb.Move, ticked string, err error) {
	err = e.db.Read(ctx, func(t *tx) (err error) {
		if ticked, err = hostdb.Fact(t, "relay"); err == nil {
			m, err = hostdb.LoadMove(t)
		}
		return err
	})
	return m, ticked, err
}

// checkProof returns nil if the pinned key responds at url, and announces that URL there.
func (s *session) checkProof(ctx context.Context, url string) error {
	c, err := relayclient.New(url, relayclient.Options{Transport: s.opts.Transport})
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, timeouts.Of(proofTimeout))
	defer cancel()
	proof, err := c.ProveMove(ctx, s.relayKey)
	if err == nil && proof.URL != url {
		return errors.New("the relay there announces another URL")
	}
	return err
}

// checkSignIn returns an error if there is a sign-in that finishMove could not read.
func (s *session) checkSignIn() error {
	if _, err := account.ReadRecord(s.opts.Home); !errors.Is(err, account.ErrNoRecord) && !errors.Is(err, account.ErrBadRecord) {
		return err
	}
	return nil
}

// finishMove completes a move to the URL that is now in use, if the relay has proved its key there.
func (rt *relayTransport) finishMove(ctx context.Context) error {
	m, ticked, err := rt.loadMove(ctx)
	if err != nil || m.To == "" || m.From != ticked || m.To != rt.relayURL() || m.Problem != "" {
		return err
	}
	token, _ := rt.readInvite(m.From) // inviteProof logs an unusable file
	if invite, err := wire.ParseInvite(token); err == nil {
		if err := rt.saveInvite(ctx, m.To, invite); err != nil {
			return err
		}
	}
	if err := account.MoveRelay(rt.opts.Home, m.From, m.To); err != nil {
		return err
	}
	rt.crashPoint("move:files")
	rt.log.Info("the relay has moved", "from", m.From, "to", m.To)
	return rt.db.Write(ctx, m.Finish)
}
