package doctor

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
)

// askTimeout limits one check's requests to the relay together.
const askTimeout = 5 * time.Second

// DescribeRevoked explains a revoked peer to the owner. It uses no text from the relay.
func DescribeRevoked(name string) (problem, fix string) {
	return "the relay has revoked " + name + ", which may be stolen, but it is still paired and can exchange mail with this host over the LAN",
		"to stop trusting it, run: agentmbx peers remove " + name
}

// DescribePaused is DescribeRevoked for a host that is paused.
func DescribePaused(k hostdb.KnownHost) (problem, fix string) {
	undo := "only if you know that it was not stolen, run agentmbx peers resume " + k.Name
	if !k.IsPeer() { // a new machine may have its name, and must not be removed
		return "the relay reports that the former peer " + k.Name + " was stolen, so its open mail is withheld from workers",
			"review that mail with agentmbx inbox MAILBOX --withheld, and ack it; " + undo
	}
	return "the relay reports that " + k.Name + " was stolen, so it is paused: its mail is withheld from workers, and mail for it stays queued",
		"to stop trusting it, run agentmbx peers remove " + k.Name + "; " + undo
}

// checkRevoked fails for each host that is paused, and for each other peer that the relay has revoked.
func (c *checker) checkRevoked(ctx context.Context, t *hostdb.Tx) error {
	paused, err := hostdb.PausedHosts(t)
	if err != nil {
		return err
	}
	for _, k := range paused {
		problem, fix := DescribePaused(k)
		c.fail("revoked", problem, fix)
	}
	peers, err := hostdb.AllPeers(t)
	if err != nil || len(peers) == 0 {
		return err
	}
	r, err := hostdb.LoadRelay(t, c.relayURL())
	if err != nil {
		return err
	}
	reported := map[string]bool{}
	if c.opts.Client != nil && c.keys != nil && c.config.Host != "" && r.Enrolled != "" && !r.Key.IsZero() {
		if err := c.askRelay(ctx, t, r, reported); err != nil {
			c.info("revoked", "could not ask the relay whether a peer was revoked since the last sync: "+askFailure(err), "")
		}
	}
	c.revoked = nil
	for _, p := range peers {
		if p.Paused {
			c.revoked = append(c.revoked, p.HostID)
		} else if p.Revoked || reported[p.HostID] {
			c.revoked = append(c.revoked, p.HostID)
			problem, fix := DescribeRevoked(p.Name)
			c.fail("revoked", problem, fix)
		}
	}
	return nil
}

// askRelay adds the IDs of the peers that the relay has revoked to reported.
func (c *checker) askRelay(ctx context.Context, t *hostdb.Tx, r *hostdb.Relay, reported map[string]bool) error {
	return c.withRelay(ctx, r, func(ctx context.Context, client *client.Client, info client.Info) error {
		if info.RelayKey != r.Key || !info.Features.Rotations {
			return errors.New("it presents another key, or is too old")
		}
		return c.lookUpRevoked(ctx, t, client, reported)
	})
}

// withRelay fetches the relay's info and calls fn with it, all within askTimeout.
func (c *checker) withRelay(ctx context.Context, r *hostdb.Relay, fn func(context.Context, *client.Client, client.Info) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeouts.Of(askTimeout))
	defer cancel()
	client, err := client.New(r.URL, *c.opts.Client)
	if err != nil {
		return err
	}
	defer client.Close()
	info, err := client.Info(ctx, nil)
	if err != nil {
		return err
	}
	return fn(ctx, client, info)
}

func (c *checker) lookUpRevoked(ctx context.Context, t *hostdb.Tx, relayClient *client.Client, reported map[string]bool) error {
	allKeys, allFormer, err := hostdb.LookupKeys(t)
	if err != nil {
		return err
	}
	for page := 0; ; page++ {
		keys, former := hostdb.PageOf(allKeys, page, client.MaxRotationKeys), hostdb.PageOf(allFormer, page, client.MaxRotationKeys)
		if len(keys)+len(former) == 0 {
			return nil
		}
		got, err := relayClient.LookUpPeers(ctx, client.Caller{Host: c.config.Host, Key: c.keys.Key}, keys, former)
		if err != nil {
			return err
		}
		for _, key := range got.Revoked {
			if p, err := hostdb.PeerWithKey(t, key); err != nil {
				return err
			} else if p != nil {
				reported[p.HostID] = true
			}
		}
	}
}

// askFailure describes an error of askRelay without the relay's own words.
func askFailure(err error) string {
	if e, ok := errors.AsType[*client.StatusError](err); ok {
		return "it responded with status " + strconv.Itoa(e.Status)
	}
	return oneLine(err)
}
