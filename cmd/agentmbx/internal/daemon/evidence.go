package daemon

import (
	"context"
	"log/slog"
	"path/filepath"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// openOwnSink opens the sink in the store's folder, or elsewhere.
func openOwnSink(o config.OwnEvidence, dir string) func(ctx context.Context) (evidence.Sink, error) {
	return func(ctx context.Context) (evidence.Sink, error) {
		switch o.Sink {
		case config.ToClickHouse:
			return sink.NewClickHouse(o.ClickHouse)
		case config.ToJSONL:
			return sink.OpenJSONL(filepath.Join(dir, "evidence.jsonl"), sink.JSONLSize)
		}
		return sink.OpenSQLite(ctx, filepath.Join(dir, "evidence.db"))
	}
}

// observers see what happens in a store, whether a relay serves it or a command works
// on it.
func observers(s config.Settings) []relay.Observer {
	list := []relay.Observer{admin.Alarm{}}
	if s.Evidence.On {
		list = append(list, embedded.Producer{})
	}
	return list
}

// newProjector projects what stands in a store that a relay serves, nil where nothing is
// written.
func newProjector(s config.Settings, st *sqlite.Store, log *slog.Logger) *embedded.Projector {
	if !s.Evidence.On {
		return nil
	}
	o := s.Evidence
	return embedded.NewProjector(embedded.Options{Store: st, Open: openOwnSink(o, s.StoreDir), Inside: o.Sink != config.ToClickHouse, Keep: o.Keep, Log: log})
}
