package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// evidenceFile is the SQLite sink in the store's folder.
const evidenceFile = "evidence.db"

// sinkOpener opens the sink in the store's folder, or elsewhere.
func sinkOpener(s config.Settings) func(ctx context.Context) (evidence.Sink, error) {
	return func(ctx context.Context) (evidence.Sink, error) {
		switch s.Evidence.Sink {
		case config.ToClickHouse:
			return sink.NewRotatingClickHouse(func() string { return s.Current().Evidence.ClickHouse })
		case config.ToJSONL:
			return sink.OpenJSONL(filepath.Join(s.StoreDir, "evidence.jsonl"), sink.JSONLSize)
		}
		return sink.OpenSQLite(ctx, filepath.Join(s.StoreDir, evidenceFile))
	}
}

// serviceEvidence returns the setting of a relay that serves with s.
func serviceEvidence(s config.Settings) embedded.Setting {
	o := s.Evidence
	return embedded.Setting{On: o.On, File: o.On && o.Sink == config.InSQLite, Keep: o.Keep}
}

// offlineEvidence returns the setting for a command on a stopped store. The command's
// own settings can turn evidence on, but not off.
func offlineEvidence(r store.Reader, s config.Settings) (embedded.Setting, error) {
	setting, found, err := embedded.ReadSetting(r)
	if !found && s.Evidence.On {
		return serviceEvidence(s), err
	}
	setting.On = setting.On || s.Evidence.On
	return setting, err
}

// observers see the changes to a store, made by a relay or by a command.
func observers(setting embedded.Setting) []relay.Observer {
	list := []relay.Observer{service.AlertObserver{}}
	if setting.On {
		list = append(list, embedded.Producer{})
	}
	return list
}

// newProjector returns nil if evidence is off.
func newProjector(s config.Settings, st store.Store, log *slog.Logger) *embedded.Projector {
	if !s.Evidence.On {
		return nil
	}
	o := s.Evidence
	return embedded.NewProjector(embedded.Options{Store: st, Open: sinkOpener(s), Inside: o.Sink != config.ToClickHouse, Keep: o.Keep, Log: log})
}

// markSinkLive keeps requests from opening the SQLite sink, also between the projector's passes.
func markSinkLive(s config.Settings, log *slog.Logger) (unmark func()) {
	if !serviceEvidence(s).File {
		return func() {}
	}
	live, err := safefile.MarkLiveName(filepath.Join(s.StoreDir, evidenceFile))
	if err != nil {
		log.Warn("cannot access the folder of the evidence file", "err", err)
		return func() {}
	}
	return live.Unmark
}

// evidenceFileProblem returns the function for service.Options.EvidenceProblem.
func evidenceFileProblem(setting embedded.Setting, st store.Store, dir string) func(context.Context) string {
	if !setting.File {
		return nil
	}
	const rebuild = "run: agentmbx relay admin evidence rebuild"
	path := filepath.Join(dir, evidenceFile)
	return func(ctx context.Context) string {
		switch lost, err := embedded.HistoryLost(ctx, st, receivedBy(path), setting.Keep, time.Now()); {
		case err != nil:
			return fmt.Sprintf("cannot check %s: %s; if the file is damaged, move it away and %s", evidenceFile, err, rebuild)
		case lost:
			return path + " was deleted, emptied or replaced, and events are missing; restore a copy if you have one, then " + rebuild
		}
		return ""
	}
}

// receivedBy reads the SQLite sink at path without creating it.
func receivedBy(path string) embedded.Received {
	return func(ctx context.Context, event uuid.UUID, session string) (bool, error) {
		// Opening an empty file would make SQLite delete the WAL next to it.
		info, err := os.Stat(path)
		isEmpty := err == nil && info.Size() == 0
		if isEmpty || errors.Is(err, fs.ErrNotExist) {
			return false, nil
		}
		file, err := sink.ReadSQLite(ctx, path)
		if errors.Is(err, sink.ErrNoSink) {
			return false, nil
		} else if err != nil {
			return false, err
		}
		found, err := file.Received(ctx, event, session)
		return found, errors.Join(err, file.Close())
	}
}
