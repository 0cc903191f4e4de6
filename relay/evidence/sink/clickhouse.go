package sink

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// ClickHouse is a sink that writes to a ClickHouse server, version 18.16 or newer, over HTTP.
//
// The table evidence_events holds the events and merges duplicates in the background. The
// table evidence_buried lists deleted resources. The view evidence shows each event once,
// without those of deleted resources. It is safe for concurrent use.
type ClickHouse struct {
	address        string // without user and password
	user, password string
	currentDSN     *func() string // nil if the login never changes; a pointer keeps the type comparable
	database       string
	http           *http.Client
	server         atomic.Pointer[serverInfo] // nil until the schema is created
}

// serverInfo holds the settings that one version of the server accepts. It is immutable.
type serverInfo struct {
	version  string
	settings url.Values
}

var _ evidence.Sink = (*ClickHouse)(nil)

var errClickHouseDSN = errors.New("invalid ClickHouse URL: use http://USER:PASSWORD@HOST:8123/DATABASE, or https:// or clickhouse://")

// NewClickHouse returns a sink for the server at http://user:password@host:8123/database.
// The scheme may also be https, or clickhouse, which means http. It does not connect, and
// its error contains no part of dsn.
func NewClickHouse(dsn string) (*ClickHouse, error) {
	u, err := url.Parse(dsn)
	if err != nil || u.Hostname() == "" || u.RawQuery != "" || u.Fragment != "" || u.Opaque != "" {
		return nil, errClickHouseDSN
	}
	scheme, port := u.Scheme, "8123"
	switch u.Scheme {
	case "http":
	case "https":
		port = "8443"
	case "clickhouse":
		scheme = "http"
	default:
		return nil, errClickHouseDSN
	}
	host := u.Host
	if u.Port() == "" {
		host = strings.TrimSuffix(u.Host, ":") + ":" + port
	}
	c := &ClickHouse{address: scheme + "://" + host + "/", user: u.User.Username(), database: strings.Trim(u.Path, "/"), http: newHTTPClient()}
	c.password, _ = u.User.Password()
	for _, header := range []string{c.user, c.password, c.database} {
		if strings.ContainsFunc(header, func(r rune) bool { return r < ' ' || r == 0x7f }) {
			return nil, errClickHouseDSN
		}
	}
	return c, nil
}

// NewRotatingClickHouse is like [NewClickHouse], but takes the user and password from dsn before
// each request. dsn must be safe for concurrent use.
func NewRotatingClickHouse(dsn func() string) (*ClickHouse, error) {
	c, err := NewClickHouse(dsn())
	if err == nil {
		c.currentDSN = &dsn
	}
	return c, err
}

// Ready checks that the server is reachable and that its tables can store events. It
// creates missing tables. Errors about the schema or about locked settings match
// [evidence.ErrSinkMisconfigured], here and in Write and Bury.
func (c *ClickHouse) Ready(ctx context.Context) error {
	settings, err := c.prepareTable(ctx, eventsTable)
	if err != nil {
		return err
	}
	return c.checkColumns(ctx, settings, tombstonesTable)
}

// prepareTable checks the columns of t and returns the settings to send. It sets the server up
// on first use and after an upgrade, which may add settings and break the view.
func (c *ClickHouse) prepareTable(ctx context.Context, t table) (url.Values, error) {
	if known := c.server.Load(); known != nil {
		version, err := c.queryVersion(ctx, known.settings)
		if err != nil {
			return nil, err
		}
		if version == known.version {
			return known.settings, c.checkColumns(ctx, known.settings, t)
		}
	}
	settings, err := c.negotiateSettings(ctx)
	if err != nil {
		return nil, err
	}
	version, err := c.queryVersion(ctx, settings)
	if err != nil {
		return nil, err
	}
	if err := c.createSchema(ctx, settings); err != nil {
		return nil, err
	}
	c.server.Store(&serverInfo{version, settings})
	return settings, nil
}

var versionNumber = lazyregexp.New(`^\d+\.\d+`)

func (c *ClickHouse) queryVersion(ctx context.Context, settings url.Values) (string, error) {
	version, err := c.query(ctx, settings, "SELECT version() FORMAT TabSeparated", nil)
	if err == nil && !versionNumber().MatchString(version) {
		err = errNotClickHouse
	}
	return version, err
}

// resourceRow is a row of evidence_buried. A row of evidence_events has the same columns.
type resourceRow struct {
	OrgID   uuid.UUID `json:"org_id"`
	Type    string    `json:"resource_type"`
	ID      string    `json:"resource_id"`
	Version int64     `json:"resource_version"`
}

func resourceOf(e evidence.Event) resourceRow {
	return resourceRow{e.OrgID, e.Fence.Resource, e.Fence.ID, e.Fence.Version}
}

// resourcesOf returns the distinct resources that fence events, in order of first appearance.
func resourcesOf(events []evidence.Event) (list []resourceRow) {
	seen := map[resourceRow]bool{}
	for _, e := range events {
		if r := resourceOf(e); !seen[r] {
			seen[r] = true
			list = append(list, r)
		}
	}
	return list
}

type eventRow struct {
	ID           uuid.UUID `json:"event_id"`
	Aggregate    string    `json:"aggregate_id"`
	AggregateSeq int64     `json:"aggregate_seq"`
	Schema       string    `json:"schema"`
	Type         string    `json:"event_type"`
	Payload      string    `json:"payload"`
	DigestScheme string    `json:"digest_scheme"`
	Digest       string    `json:"payload_sha256"`
	At           int64     `json:"occurred_at_ms"`
	resourceRow
}

// Write inserts events. Writing an event again changes nothing. failed lists the events that
// the server rejected while it accepted others. If it accepts none, a rule or limit of the
// server may be at fault, and Write returns an error.
func (c *ClickHouse) Write(ctx context.Context, events []evidence.Event) (failed map[int]error, err error) {
	if len(events) == 0 {
		return nil, nil
	}
	rows := make([][]byte, len(events))
	for i, e := range events {
		rows[i], err = json.Marshal(eventRow{e.ID, e.Aggregate, e.AggregateSeq, e.Schema, e.Type, string(e.Payload), e.DigestScheme, e.Digest, e.At.UnixMilli(), resourceOf(e)})
		if err != nil {
			return nil, err
		}
	}
	failed = make(map[int]error)
	err = c.withTable(ctx, eventsTable, func(settings url.Values) error {
		return c.insertParts(ctx, settings, rows, 0, failed)
	})
	if err != nil {
		return nil, err
	}
	if len(failed) == len(events) {
		return nil, failed[0]
	}
	return failed, nil
}

// insertParts inserts rows, which start at index first of a batch. If the server rejects
// their content, it splits them in half until it finds the rows to add to failed.
func (c *ClickHouse) insertParts(ctx context.Context, settings url.Values, rows [][]byte, first int, failed map[int]error) error {
	err := c.insertRows(ctx, settings, eventsTable, rows)
	if e, ok := errors.AsType[*clickHouseError](err); !ok || !e.rejectsData() {
		return err
	}
	if len(rows) == 1 {
		failed[first] = err
		return nil
	}
	half := len(rows) / 2
	if err := c.insertParts(ctx, settings, rows[:half], first, failed); err != nil {
		return err
	}
	return c.insertParts(ctx, settings, rows[half:], first+half, failed)
}

// Bury hides the events' resources from the view. Their rows stay in evidence_events until
// the operator deletes them.
func (c *ClickHouse) Bury(ctx context.Context, events []evidence.Event) (err error) {
	rows := make([][]byte, len(events))
	for i, e := range events {
		if rows[i], err = json.Marshal(resourceOf(e)); err != nil {
			return err
		}
	}
	return c.withTable(ctx, tombstonesTable, func(settings url.Values) error {
		return c.insertRows(ctx, settings, tombstonesTable, rows)
	})
}

// withTable calls insert between two checks of the table's columns. If the table changed
// in between, the result of insert is void: rows may be damaged or wrongly rejected.
func (c *ClickHouse) withTable(ctx context.Context, t table, insert func(settings url.Values) error) error {
	settings, err := c.prepareTable(ctx, t)
	if err != nil {
		return err
	}
	err = insert(settings)
	if err != nil && errorCode(err) == 0 {
		return err
	}
	if columnsErr := c.checkColumns(ctx, settings, t); columnsErr != nil {
		return columnsErr
	}
	return err
}

func (c *ClickHouse) insertRows(ctx context.Context, settings url.Values, t table, rows [][]byte) error {
	if settings.Has(deduplicationToken) {
		// A fresh token prevents deduplication even if the user may not disable it.
		settings = maps.Clone(settings)
		settings.Set(deduplicationToken, uuid.NewString())
	}
	return c.exec(ctx, settings, t.insertStatement(), append(bytes.Join(rows, []byte("\n")), '\n'))
}

// Close closes idle connections.
func (c *ClickHouse) Close() error {
	c.http.CloseIdleConnections()
	return nil
}
