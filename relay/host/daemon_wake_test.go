package host

//test:file core

import (
	"context"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// openCommand opens h's home again, as a command in another process does.
func (h *testHost) openCommand() *testHost {
	command := &testHost{w: h.w, opts: h.opts}
	command.open()
	h.w.t.Cleanup(func() { testkit.NoError(h.w.t, command.Close()) })
	return command
}

// Nothing polls within the test's timeout, so each step depends on its wake-up.
func TestCommitsWakeTheDaemonAndWaitingCommands(t *testing.T) {
	for name, overLAN := range map[string]bool{"LAN": true, "relay": false} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := w.pairedHosts(overLAN)
			for _, h := range []*testHost{alpha, beta} {
				h.tick()
				h.checkInterval = time.Hour
				h.runDaemon()
			}
			alpha.sql("UPDATE peers SET addr = '' WHERE addr = ?", deadAddr)
			sender, receiver := alpha.openCommand(), beta.openCommand()
			ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
			defer cancel()
			for range 3 {
				msg := ""
				testkit.NoError(t, receiver.waitForMail(ctx, func() (bool, error) {
					if msg == "" {
						msg = sender.send(beta, "hello")
					}
					return receiver.copiesOf(msg) == 1, nil
				}))
				alpha.waitConfirmed(msg)
			}

			// The relay learns at once that a peer may no longer send.
			before := alpha.relayRow().SendersFor
			testkit.Must(sender.Remove(t.Context(), "beta"))
			testkit.WaitUntil(t, "the sender list is published", func() bool { return alpha.relayRow().SendersFor != before })
		})
	}
}

func TestDaemonFindsMailWithoutAWakeUp(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	alpha.runDaemon()
	older := alpha.openCommand()
	older.db.AfterCommit = nil
	for range 2 {
		msg := older.send(beta, "hello")
		testkit.WaitUntil(t, "the message arrives", func() bool { return beta.copiesOf(msg) == 1 })
	}
}

func TestDaemonIsIdleOnlyWithoutWork(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	afterRound := func() *dispatcher {
		d := newDispatcher(alpha.Host)
		testkit.Equal(t, "before the first round", d.isIdle(), false)
		alpha.pacedRound(d)
		if !d.idleUntil.IsZero() {
			d.idleUntil = time.Now().Add(time.Hour) // however slowly the test runs
		}
		return d
	}
	d := afterRound()
	testkit.Equal(t, "with nothing to do", d.isIdle(), true)
	w.clock.Advance(hostdb.SessionCheckInterval)
	testkit.Equal(t, "with an old session", d.isIdle(), false)
	d = afterRound()
	alpha.openCommand().send(beta, "fails on the LAN")
	testkit.Equal(t, "after another process's commit", d.isIdle(), false)
	testkit.Equal(t, "with a retry ahead", afterRound().isIdle(), false)
}

func TestReadsTakeNoWriteLock(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	alpha, beta := w.pairedHosts(true)
	msg := alpha.send(beta, "hello")
	alpha.tick()
	testkit.Must(beta.Read(ctx, "reviewer", msg))
	testkit.Must(beta.RotateKey(ctx))
	testkit.NoError(t, beta.db.Write(ctx, func(*hostdb.Tx) error {
		command := beta.openCommand()
		command.wantArrivals([]string{msg})
		testkit.Equal(t, "subject", testkit.Must(command.Read(ctx, "reviewer", msg)).Subject, "hello")
		testkit.Equal(t, "peers", len(testkit.Must(command.Peers(ctx))), 1)
		testkit.Equal(t, "mailboxes", len(testkit.Must(command.Mailboxes(ctx))), 2)
		testkit.Equal(t, "sent", len(testkit.Must(command.SentMails(ctx, 10))), 0)
		return nil
	}))
}
