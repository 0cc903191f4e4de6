package main

import (
	"context"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// OwnEvidence says whether a relay writes down what it does, and where that is
// projected to. What `agentmbx evidence` works on has settings of its own.
type OwnEvidence struct {
	// Write is "on" or "off". MBX_EVIDENCE; file evidence; default off.
	Write string

	// Sink is sqlite, evidence.db in the store's folder; jsonl, evidence.jsonl there; or
	// clickhouse. MBX_EVIDENCE_SINK; file evidence_sink; default sqlite.
	Sink string

	// Keep is how long events stay in the file or files of the sink, 0 for ever.
	// MBX_EVIDENCE_KEEP; file evidence_keep; default 90 days.
	Keep time.Duration

	// ClickHouse is where that is. It may hold a password. MBX_EVIDENCE_CLICKHOUSE_DSN,
	// file evidence_clickhouse_dsn.
	ClickHouse string
}

const ownClickHouseEnv = "MBX_EVIDENCE_CLICKHOUSE_DSN"

func (o OwnEvidence) on() bool { return o.Write == "on" }

func ownEvidenceSettings(o *OwnEvidence) []setting {
	return []setting{
		{key: "evidence", env: []string{"MBX_EVIDENCE"}, def: "off", want: "on or off",
			doc: "whether the relay writes down what it does, see [evidence.md](evidence.md)", set: setOneOf(&o.Write, "on", "off")},
		{key: "evidence_sink", env: []string{"MBX_EVIDENCE_SINK"}, def: inSQLite, want: "sqlite, jsonl or clickhouse",
			doc: "where that is projected to: sqlite, evidence.db in the store's folder; jsonl, evidence.jsonl there; clickhouse", set: setOneOf(&o.Sink, inSQLite, toJSONL, toClickHouse)},
		{key: "evidence_keep", env: []string{"MBX_EVIDENCE_KEEP"}, def: "90d", want: "days such as 90d, a duration such as 12h, or off",
			doc: "how long events stay in the store's folder once they are projected there; off: for ever", set: setKeep(&o.Keep)},
		{key: "evidence_clickhouse_dsn", env: []string{ownClickHouseEnv}, secret: true, want: "http://USER:PASSWORD@HOST:8123/DATABASE",
			doc: "the ClickHouse server, its HTTP interface; the variable is taken out of the environment once read", set: setClickHouse(&o.ClickHouse)},
	}
}

// setKeep takes a span of time, or off for 0.
func setKeep(to *time.Duration) func(string) error {
	return func(v string) (err error) {
		if *to = 0; v == "off" {
			return nil
		}
		if *to, err = parseAge(v); err == nil && *to == 0 {
			err = errValue
		}
		return err
	}
}

// openOwnSink opens the sink in the store's folder, or elsewhere.
func openOwnSink(o OwnEvidence, dir string) func(ctx context.Context) (evidence.Sink, error) {
	return func(ctx context.Context) (evidence.Sink, error) {
		switch o.Sink {
		case toClickHouse:
			return sink.NewClickHouse(o.ClickHouse)
		case toJSONL:
			return sink.OpenJSONL(filepath.Join(dir, "evidence.jsonl"), sink.JSONLSize)
		}
		return sink.OpenSQLite(ctx, filepath.Join(dir, "evidence.db"))
	}
}

// observers see what happens in a store, whether a relay serves it or a command works
// on it.
func observers(s Settings) []relay.Observer {
	list := []relay.Observer{admin.Alarm{}}
	if s.Evidence.on() {
		list = append(list, embedded.Producer{})
	}
	return list
}

// newProjector projects what stands in a store that a relay serves, nil where nothing is
// written.
func newProjector(s Settings, st *sqlite.Store, log *slog.Logger) *embedded.Projector {
	if !s.Evidence.on() {
		return nil
	}
	o := s.Evidence
	return embedded.NewProjector(embedded.Options{Store: st, Open: openOwnSink(o, s.StoreDir), Inside: o.Sink != toClickHouse, Keep: o.Keep, Log: log})
}

// restoreEvent makes the event of a restore, nil where none is written.
func restoreEvent(s Settings) func(wire.PublicKey, backup.RestoreReceipt) (store.Evidence, error) {
	if !s.Evidence.on() {
		return nil
	}
	return func(key wire.PublicKey, r backup.RestoreReceipt) (store.Evidence, error) {
		return embedded.About(key, evidence.RelayRestored, r.At, map[string]any{
			"actor": r.Actor, "sha256": r.SHA256, "taken_at": wire.FormatTime(r.TakenAt), "from_epoch": r.From, "epoch": r.To, "items": r.After.Items, "enrolments": r.After.Enrolments,
		})
	}
}
