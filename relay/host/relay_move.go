package host

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A host follows its relay to a new URL in three durable steps. It stores the proof and pins
// the key for that URL, then changes config.json, and in its next tick moves the rest of its
// state. After a crash, the next tick repeats the step that is missing.

const moveRetry = time.Minute

var errOldAnnouncement = errors.New("the announcement is older than one that this host has followed")

// followMove acts on the announcement in the relay's info, which may be nil. admitted is false
// if a rotation or the enrolment has failed at the old URL. The session continues there. An
// error means a local failure.
func (s *session) followMove(ctx context.Context, signed []byte, admitted bool) error {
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
	newest, err := s.db.Load(ctx, hostdb.Fact, s.newestMoveFact())
	switch url, _ := client.ParseURL(m.To); {
	case err != nil:
		return err
	case invalid != nil || url == "" || url != m.To:
		m.Problem = "the announcement is malformed, or not signed by the pinned key"
	case wire.FormatTime(announced.At) < newest:
		m.Problem = errOldAnnouncement.Error()
	default:
		if _, err := s.checkNewURL(ctx, newURL{url: m.To, prove: s.proveAnnouncement, mayEnrol: !admitted}); err != nil {
			m.Problem = err.Error()
		}
	}
	if m.Problem != "" {
		return s.db.Write(ctx, m.Save)
	}
	err = s.saveProvedMove(ctx, m, announced)
	// Leave config.json alone if it is overridden, or if a command has just changed it.
	if err != nil || s.opts.RelayURL != "" || s.self.Changed() || s.url != s.relayURL() {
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

func (s *session) proveAnnouncement(ctx context.Context, c *client.Client) (wire.Move, error) {
	return c.ProveMove(ctx, s.relayKey)
}

// newestMoveFact names the fact that holds the time of the newest announcement followed.
func (s *session) newestMoveFact() string { return hostdb.NewestMoveFact + s.relayKey.String() }

// saveProvedMove is the first step of a move. signed is the relay's statement of m.To.
func (s *session) saveProvedMove(ctx context.Context, m hostdb.Move, signed wire.Move) error {
	return s.db.Write(ctx, func(t *hostdb.Tx) error {
		if err := m.Save(t); err != nil {
			return err
		}
		if err := m.Pin(t); err != nil || !signed.IsAnnounced() {
			return err
		}
		return hostdb.SetFact(t, s.newestMoveFact(), wire.FormatTime(signed.At))
	})
}

// loadMove returns the stored move, and the URL that the last tick used.
func (e *env) loadMove(ctx context.Context) (m hostdb.Move, ticked string, err error) {
	err = e.db.Read(ctx, func(t *hostdb.Tx) (err error) {
		if ticked, err = hostdb.Fact(t, hostdb.RelayFact); err == nil {
			m, err = hostdb.LoadMove(t)
		}
		return err
	})
	return m, ticked, err
}

// unfinishedMove returns the stored move, and whether only its last step is missing.
func (e *env) unfinishedMove(ctx context.Context) (hostdb.Move, bool, error) {
	m, ticked, err := e.loadMove(ctx)
	return m, err == nil && m.To != "" && m.From == ticked && m.To == e.relayURL() && m.Problem == "", err
}

// finishMove completes a move to the URL that is now in use, if the relay has proved its key there.
func (rt *relayTransport) finishMove(ctx context.Context) error {
	m, unfinished, err := rt.unfinishedMove(ctx)
	if !unfinished {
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
