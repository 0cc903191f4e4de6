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

// deliveryTimeout limits the wait for one message when nothing is broken. It allows for the
// five-second retry of a host whose peer had not enrolled yet.
const deliveryTimeout = 30 * time.Second

func (d *demo) startRelay(ctx context.Context) (err error) {
	d.relay = &demoRelay{dir: filepath.Join(d.dir, "relay")}
	if d.relay.port, err = freePort(); err != nil {
		return err
	}
	if err := d.startRelayProcess(ctx); err != nil {
		return err
	}
	d.printDetail("It listens at %s; its key has the fingerprint %s.", d.relay.url, d.relay.key)
	d.printDetail("It stores encrypted mail until the receiving host fetches it, and cannot read it.")
	return nil
}

func (d *demo) pairHosts(ctx context.Context) (err error) {
	if d.home, err = d.newHost(ctx, "home"); err != nil {
		return err
	}
	if d.work, err = d.newHost(ctx, "work"); err != nil {
		return err
	}
	if _, err := d.home.host.SetRelay(ctx, d.relay.url, d.relay.key); err != nil {
		return err
	}
	link, err := d.home.host.NewPairLink(ctx, host.LinkOptions{Life: host.LinkLife})
	if err != nil {
		return err
	}
	d.printDetail("home: agentmbx pair        prints a link, valid for one use within 24 hours")
	if _, err := d.work.host.JoinLink(ctx, link); err != nil {
		return err
	}
	d.printDetail("work: agentmbx join LINK   enrols at the relay and leaves a pairing request there")
	if err := d.startDaemon(ctx, d.home); err != nil {
		return err
	}
	d.printDetail("home's daemon starts and verifies the request with the link's secret, which the relay\nnever sees. Each host pins the other's key and the relay's key.")
	return d.waitFor(ctx, deliveryTimeout, "home to complete the pairing", func() (bool, error) {
		peers, err := d.home.host.Peers(ctx)
		return len(peers) > 0, err
	})
}

func (d *demo) exchangeMail(ctx context.Context) error {
	d.printDetail("The receiver does not need to be online: work's daemon is stopped.\nhome sends a message:")
	sent := time.Now()
	id, err := d.sendMessage(ctx, d.home, d.work, "the first message")
	if err != nil {
		return err
	}
	stage := func(state, why string) {
		d.printDetail("  %-15s %5d ms   %s", state, time.Since(sent).Milliseconds(), why)
	}
	stage("queued", "on home's disk before the command ends")
	if err := d.waitForState(ctx, d.home, id, "relay-accepted"); err != nil {
		return err
	}
	stage("relay-accepted", "on the relay's disk; home has the relay's signed accept")
	if err := d.startDaemon(ctx, d.work); err != nil {
		return err
	}
	d.printDetail("work's daemon starts and fetches its queued mail:")
	if err := d.waitForState(ctx, d.home, id, host.StateDelivered); err != nil {
		return err
	}
	stage("delivered", "in work's mailbox; home has work's signed receipt")
	if _, err := d.work.host.Ack(ctx, demoMailbox, id, "", ""); err != nil {
		return err
	}
	if err := d.waitForState(ctx, d.home, id, host.StateAcked); err != nil {
		return err
	}
	stage("acked", "work's owner marked it as done; home has a second receipt")
	if _, err := d.sendAndWait(ctx, d.work, d.home, "the reply", host.StateDelivered); err != nil {
		return err
	}
	d.printDetail("work replies through the relay, and the reply is confirmed too.")
	return nil
}

// sendAndWait sends a message, waits until it has the given state, and returns its ID.
func (d *demo) sendAndWait(ctx context.Context, from, to *demoHost, subject, state string) (string, error) {
	id, err := d.sendMessage(ctx, from, to, subject)
	if err != nil {
		return "", err
	}
	return id, d.waitForState(ctx, from, id, state)
}

// waitForState waits until a sent message's route or one of its confirmations has the given state.
func (d *demo) waitForState(ctx context.Context, from *demoHost, id, state string) error {
	d.showProgress("waiting for %s", state)
	return d.waitFor(ctx, deliveryTimeout, "a message to be "+state, func() (bool, error) {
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
	d.result.Rotations++
	d.printDetail("home: agentmbx rotate-key")
	d.printDetail("home gives the relay a record signed by its old and new keys. work fetches it and\nverifies it against the key it has pinned. home's fingerprint is now %s.", r.Fingerprint)
	for _, s := range []struct {
		from, to *demoHost
		subject  string
	}{{d.home, d.work, "the first message under the new key"}, {d.work, d.home, "the reply to the new key"}} {
		id, err := d.sendAndWait(ctx, s.from, s.to, s.subject, host.StateDelivered)
		if err != nil {
			return err
		}
		// The receipt may arrive before the relay's response to the push.
		if err := d.waitFor(ctx, recoveryTimeout, s.subject+" to pass through the relay", func() (bool, error) {
			m, err := s.from.host.SentMail(ctx, id)
			return err == nil && m.Routes[0].Relay == "settled", err
		}); err != nil {
			return err
		}
	}
	d.printDetail("A message each way over the relay is confirmed under the new key.")
	return nil
}

// recoveryTimeout limits the wait for mail and receipts delayed by a relay outage. A
// receipt's retry delay can reach 20 seconds.
const recoveryTimeout = 40 * time.Second

func (d *demo) countResults(ctx context.Context) error {
	err := d.waitFor(ctx, recoveryTimeout, "all messages to be confirmed", func() (bool, error) {
		c, err := d.currentCounts(ctx)
		d.showProgress("%d of %d delivered, %d confirmed", c.Delivered, c.Sent, c.Confirmed)
		return c.allConfirmed(), err
	})
	if err != nil && !errors.Is(err, errTimeout) {
		return err
	}
	if err != nil { // the counts show what is missing, and the error explains why
		d.clearProgress()
		fmt.Fprintln(d.Err, cmdutil.Printable(err.Error()))
	}
	for _, s := range []*demoHost{d.home, d.work} { // stop the daemons so that the counts are stable
		if err := s.stop(); err != nil {
			return err
		}
	}
	d.result.Counts, err = d.currentCounts(ctx)
	return err
}
