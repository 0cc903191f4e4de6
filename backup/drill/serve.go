package drill

import (
	"context"
	"net"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/server"
)

// startRelay serves the restored store on a free loopback port until cleanUp. The time of
// its first response is the drill's RTO.
func (d *drill) startRelay(ctx context.Context) (err error) {
	if d.relay, err = relay.New(ctx, relay.Options{
		Store: d.st, Key: d.Key, Version: d.Version, Limits: drillLimits(d.Limits), Authority: authority.HostKey{}, Now: d.Now,
	}); err != nil {
		return err
	}
	// A backup may have been taken in maintenance mode, which would refuse the drill's mail.
	if _, _, err := d.relay.SetMaintenance(ctx, false, relay.Action{Actor: "drill"}); err != nil {
		return err
	}
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return err
	}
	serving, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	// The test hosts do not retry, so closing their connection during a slow check would fail the drill.
	patient := server.Timeouts{Header: time.Hour, Body: time.Hour, Idle: time.Hour}
	go func() {
		ended <- server.New(server.Options{Relay: d.relay.Relay, Now: d.Now, Times: patient}).Serve(serving, l)
	}()
	d.stopRelay = func() error { stop(); return <-ended }
	if d.client, err = client.New("http://"+l.Addr().String(), client.Options{Now: d.Now, Timeout: time.Minute}); err != nil {
		return err
	}
	in, err := d.client.Info(ctx, nil)
	if err != nil {
		return err
	}
	d.receipt.RTO = time.Since(d.began).Seconds()
	if in.RelayKey != d.Key.Public() || in.Epoch != d.restored.To {
		return d.failCheck("serve", "the restored relay reports key %s and epoch %s, expected %s and %s",
			in.RelayKey.Fingerprint(), in.Epoch, d.Key.Public().Fingerprint(), d.restored.To)
	}
	d.passCheck("serve", "the restored relay responded %s after the drill started", FormatSeconds(d.receipt.RTO))
	return nil
}

// drillLimits returns the relay's limits, raised where they could reject the test hosts or
// their mail.
func drillLimits(l relay.Limits) relay.Limits {
	for _, f := range relay.LimitFields(&l) {
		switch f.Name {
		case "pushes_per_minute", "enrol_per_minute", "enrolments":
			*f.Value = f.Max
		case "max_batch", "max_pull", "max_pull_bytes", "retention_days", "max_wait_s":
			if *f.Value < f.Min {
				*f.Value = f.Default
			}
		default:
			*f.Value = max(*f.Value, f.Default)
		}
	}
	return l
}
