package demo

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
)

// quick is how long one message may take when nothing is broken; a host that
// once found the relay without the other host tries again after five seconds.
const quick = 30 * time.Second

func (d *demo) startRelay(ctx context.Context) (err error) {
	d.relay = &demoRelay{dir: filepath.Join(d.dir, "relay")}
	if d.relay.port, err = freePort(); err != nil {
		return err
	}
	if err := d.serve(ctx); err != nil {
		return err
	}
	d.note("It listens at %s; its key has the fingerprint %s.", d.relay.url, d.relay.key)
	d.note("It stores encrypted mail until the receiving host fetches it, and cannot read it.")
	return nil
}

func (d *demo) pairHosts(ctx context.Context) (err error) {
	for _, s := range []struct {
		to   **site
		name string
	}{{&d.home, "home"}, {&d.work, "work"}} {
		if *s.to, err = d.newSite(ctx, s.name); err != nil {
			return err
		}
		if _, err := (*s.to).host.SetRelay(ctx, d.relay.url, d.relay.key); err != nil {
			return err
		}
	}
	if err := d.daemons(ctx, true); err != nil {
		return err
	}
	token, err := d.home.host.NewPairToken(ctx, host.TokenLife)
	if err != nil {
		return err
	}
	if _, err := d.work.host.JoinPeer(ctx, d.home.addr(), token, d.work.addr()); err != nil {
		return err
	}
	d.note("home: agentmbx pair                    prints %s, valid for one use within 10 minutes", token)
	d.note("work: agentmbx join %s %s", d.home.addr(), token)
	d.note("Each host pins the other's key and the relay's key, which prevents impersonation.")
	return nil
}

func (d *demo) partHosts(ctx context.Context) error {
	for _, s := range []*site{d.home, d.work} {
		if err := s.stop(); err != nil {
			return err
		}
	}
	if err := d.daemon(ctx, d.home, false); err != nil {
		return err
	}
	d.note("The receiver does not need to be online: work's daemon is stopped.\nhome sends a message:")
	sent := time.Now()
	id, err := d.send(ctx, d.home, d.work, "the first message")
	if err != nil {
		return err
	}
	stage := func(state, why string) { d.note("  %-15s %5d ms   %s", state, time.Since(sent).Milliseconds(), why) }
	stage("queued", "on home's disk before the command ends")
	if err := d.reaches(ctx, d.home, id, "relay-accepted"); err != nil {
		return err
	}
	stage("relay-accepted", "on the relay's disk; home has the relay's signed accept")
	if err := d.daemon(ctx, d.work, false); err != nil {
		return err
	}
	d.note("work's daemon starts and fetches its queued mail:")
	if err := d.reaches(ctx, d.home, id, host.StateDelivered); err != nil {
		return err
	}
	stage("delivered", "in work's mailbox; home has work's signed receipt")
	if _, err := d.work.host.Ack(ctx, demoBox, id, "", ""); err != nil {
		return err
	}
	if err := d.reaches(ctx, d.home, id, host.StateAcked); err != nil {
		return err
	}
	stage("acked", "work's owner marked it as done; home has a second receipt")
	if id, err = d.send(ctx, d.work, d.home, "the reply"); err != nil {
		return err
	}
	if err := d.reaches(ctx, d.work, id, host.StateDelivered); err != nil {
		return err
	}
	d.note("work replies through the relay, and the reply is confirmed too.")
	return nil
}

// reaches waits until a message that a host sent has reached a state: of its
// way (relay-accepted), or of what the other host says of it.
func (d *demo) reaches(ctx context.Context, from *site, id, state string) error {
	d.show("waiting for %s", state)
	return d.until(ctx, quick, "a message to be "+state, func() (bool, error) {
		m, err := from.host.SentMail(ctx, id)
		if err != nil {
			return false, err
		}
		for _, c := range m.Confirmations {
			if c.State == state {
				return true, nil
			}
		}
		return len(m.Routes) == 1 && m.Routes[0].State == state, nil
	})
}

func (d *demo) rotateKeys(ctx context.Context) error {
	r, err := d.home.host.RotateKey(ctx)
	if err != nil {
		return err
	}
	d.facts.Rotations++
	d.note("The LAN is still off. home: agentmbx rotate-key")
	d.note("home gives the relay a record signed by its old and new keys. work fetches it and\nverifies it against the key it has pinned. home's fingerprint is now %s.", r.Fingerprint)
	for _, s := range []struct {
		from, to *site
		subject  string
	}{{d.home, d.work, "the first message under the new key"}, {d.work, d.home, "the reply to the new key"}} {
		id, err := d.send(ctx, s.from, s.to, s.subject)
		if err != nil {
			return err
		}
		if err := d.reaches(ctx, s.from, id, host.StateDelivered); err != nil {
			return err
		}
		// The receipt may arrive before the relay's response to the push.
		if err := d.until(ctx, patience, s.subject+" to pass through the relay", func() (bool, error) {
			m, err := s.from.host.SentMail(ctx, id)
			return err == nil && m.Routes[0].Relay == "settled", err
		}); err != nil {
			return err
		}
	}
	d.note("A message each way over the relay is confirmed under the new key.")
	return nil
}

// patience is how long the demo waits for mail and receipts that met a dead
// relay: a receipt then waits for 20 seconds.
const patience = 40 * time.Second

func (d *demo) count(ctx context.Context) error {
	err := d.until(ctx, patience, "all messages to be confirmed", func() (bool, error) {
		c, err := d.tallyNow(ctx)
		d.show("%d of %d delivered, %d confirmed", c.Delivered, c.Sent, c.Confirmed)
		return c.settled(), err
	})
	if err != nil && !errors.Is(err, errSlow) {
		return err
	}
	if err != nil { // the count says what is missing, this why
		d.unshow()
		fmt.Fprintln(d.Err, cmdutil.Printable(err.Error()))
	}
	for _, s := range []*site{d.home, d.work} { // nothing moves while we count
		if err := s.stop(); err != nil {
			return err
		}
	}
	d.facts.Counts, err = d.tallyNow(ctx)
	return err
}
