package daemon

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/authority/jwks"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const serviceProbeTimeout = 30 * time.Second

// ServiceProbe is the result of testing one outside service.
type ServiceProbe struct {
	Service string `json:"service"`
	Error   string `json:"error,omitempty"` // "" if the service works

	run func(context.Context) error
}

func (p ServiceProbe) String() string {
	if p.Error != "" {
		return p.Service + ": " + p.Error
	}
	return p.Service + ": ok"
}

// ProbeServices tests the outside services in s, which must have passed [Check]. It sends
// a test alert to each channel. The error joins the failures.
func ProbeServices(ctx context.Context, s config.Settings) (probes []ServiceProbe, err error) {
	add := func(service string, run func(context.Context) error) {
		probes = append(probes, ServiceProbe{Service: service, run: run})
	}
	if at, ok := s.Catalog().Bucket(); ok {
		add("bucket", func(ctx context.Context) error {
			client := offsite.NewClient(s.S3)
			if !s.S3.ReadOnly {
				return client.Probe(ctx, at)
			}
			_, err := client.Folders(ctx, at)
			return err
		})
	}
	for _, db := range [][2]string{{"database", s.DatabaseURL}, {"database's direct URL", s.DatabaseDirectURL}} {
		if db[1] != "" {
			add(db[0], func(ctx context.Context) error {
				if _, err := storage.InfoOf(ctx, storage.Locate(config.Settings{DatabaseURL: db[1]})); !errors.Is(err, store.ErrNoStore) {
					return err
				}
				return nil
			})
		}
	}
	if s.Accounts.Hosted() {
		add("issuer", func(ctx context.Context) error { return jwks.Probe(ctx, issuerOptions(s)) })
	}
	if s.Evidence.On && s.Evidence.Sink == config.ToClickHouse {
		add("evidence sink", func(ctx context.Context) error {
			c, err := sink.NewClickHouse(s.Evidence.ClickHouse)
			if err != nil {
				return err
			}
			return errors.Join(c.Ready(ctx), c.Close())
		})
	}
	alerts, err := s.Alerts.Delivery()
	for _, c := range alerts.Channels {
		add("alert channel "+c.Name(), func(ctx context.Context) error {
			m := alert.Message{ID: wire.NewID(time.Now()), Kind: alert.KindTest, Text: "this is a test of the relay's settings",
				Relay: RelayName(s.PublicURL, wire.PublicKey{}), Alerts: 1, At: time.Now()}
			return c.Send(ctx, m, 0, c.Split(m)[0])
		})
	}

	ctx, cancel := context.WithTimeout(ctx, serviceProbeTimeout)
	defer cancel()
	var running sync.WaitGroup
	failures := make([]error, len(probes))
	for i, p := range probes {
		running.Go(func() {
			if err := p.run(ctx); err != nil {
				probes[i].Error, failures[i] = display.OneLine(err), fmt.Errorf("%s: %w", p.Service, err)
			}
		})
	}
	running.Wait()
	return probes, errors.Join(append(failures, err)...)
}
