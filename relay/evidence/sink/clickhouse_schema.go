package sink

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// table is a ClickHouse table that the sink writes to.
type table struct {
	name    string
	columns []column // the columns that an insert fills
	rest    string   // the end of the CREATE statement, after those columns
}

type column struct{ name, dataType string }

var eventsTable = table{
	name: "evidence_events",
	columns: []column{
		{"org_id", "UUID"}, {"event_id", "UUID"}, {"aggregate_id", "String"}, {"aggregate_seq", "UInt64"},
		{"schema", "String"}, {"event_type", "String"}, {"payload", "String"}, {"digest_scheme", "String"}, {"payload_sha256", "String"},
		{"resource_type", "String"}, {"resource_id", "String"}, {"resource_version", "UInt64"}, {"occurred_at_ms", "Int64"},
	},
	rest: `, occurred_at DateTime MATERIALIZED toDateTime(intDiv(occurred_at_ms, 1000)))
		ENGINE = ReplacingMergeTree(resource_version) ORDER BY (org_id, event_id)`,
}

var tombstonesTable = table{
	name:    "evidence_buried",
	columns: []column{{"org_id", "UUID"}, {"resource_type", "String"}, {"resource_id", "String"}, {"resource_version", "UInt64"}},
	rest:    `) ENGINE = ReplacingMergeTree(resource_version) ORDER BY (org_id, resource_type, resource_id)`,
}

func (t table) createStatement() string {
	var columns []string
	for _, c := range t.columns {
		columns = append(columns, c.name+" "+c.dataType)
	}
	return "CREATE TABLE IF NOT EXISTS " + t.name + " (" + strings.Join(columns, ", ") + t.rest
}

// insertStatement names the columns, so that a missing one is an error under any settings.
func (t table) insertStatement() string {
	var names []string
	for _, c := range t.columns {
		names = append(names, c.name)
	}
	return "INSERT INTO " + t.name + " (" + strings.Join(names, ", ") + ") FORMAT JSONEachRow"
}

// typeWrappers captures a simple type inside wrappers that do not change its values.
var typeWrappers = lazyregexp.New(`^(?:LowCardinality\(|Nullable\()*(\w+(?:\(\d+\))?)\)*$`)

// canUseType reports whether dataType stores every value of the column unchanged.
func (c column) canUseType(dataType string) bool {
	dataType = typeWrappers().ReplaceAllString(dataType, "$1")
	switch {
	case c.dataType == "UInt64", c.dataType == "Int64": // no event has a negative number
		return slices.Contains([]string{"Int64", "UInt64", "Int128", "UInt128", "Int256", "UInt256"}, dataType)
	case c.name == "payload_sha256" && dataType == "FixedString(64)":
		return true
	}
	return dataType == c.dataType || dataType == "String"
}

// checkColumns returns an error unless the table stores each column unchanged. No setting
// ensures this: ClickHouse wraps a number that is too large for its column, pads a
// FixedString, rewrites JSON and discards an EPHEMERAL column, all without an error.
func (c *ClickHouse) checkColumns(ctx context.Context, settings url.Values, t table) error {
	description, err := c.query(ctx, settings, "DESCRIBE TABLE "+t.name+" FORMAT TabSeparated", nil)
	if err != nil {
		return err
	}
	return t.checkDescription(description)
}

// checkDescription compares the table with the output of DESCRIBE: name, type and kind of default.
func (t table) checkDescription(description string) error {
	found := map[string][]string{}
	for line := range strings.Lines(description) {
		if fields := strings.Split(strings.TrimRight(line, "\r\n"), "\t"); len(fields) >= 2 {
			found[fields[0]] = fields
		}
	}
	for _, c := range t.columns {
		var problem string
		switch fields := found[c.name]; {
		case fields == nil:
			problem = "is missing"
		case !c.canUseType(fields[1]):
			problem = "has a type that cannot store every value"
		case len(fields) > 2 && fields[2] != "" && fields[2] != "DEFAULT":
			problem = "does not store inserted values"
		default:
			continue
		}
		return fmt.Errorf("%w: ClickHouse column %s.%s %s; restore it as %s, or rename the table to get a new one",
			evidence.ErrSinkMisconfigured, t.name, c.name, problem, c.dataType)
	}
	return nil
}

const (
	viewColumns = `org_id, event_id, aggregate_id, aggregate_seq, schema, event_type, payload, digest_scheme, payload_sha256,
		resource_type, resource_id, resource_version, occurred_at_ms, occurred_at`
	viewTombstones = `(SELECT org_id, resource_type, resource_id, max(resource_version) AS buried
		FROM evidence_buried GROUP BY org_id, resource_type, resource_id)`
	// A join without a match yields 0, or NULL for a reader with join_use_nulls.
	viewFilter = ` USING (org_id, resource_type, resource_id) WHERE resource_version > ifNull(buried, 0)`

	viewQuery = `SELECT ` + viewColumns + ` FROM (SELECT ` + viewColumns + ` FROM evidence_events FINAL) AS events
		ANY LEFT JOIN ` + viewTombstones + ` AS tombstones` + viewFilter
	// Earlier releases created this view. Current servers reject subqueries without aliases.
	oldViewQuery = `SELECT ` + viewColumns + ` FROM (SELECT *, occurred_at FROM evidence_events FINAL)
		ANY LEFT JOIN ` + viewTombstones + viewFilter
)

// createSchema creates the tables and the view if they are missing.
func (c *ClickHouse) createSchema(ctx context.Context, settings url.Values) error {
	for _, t := range []table{eventsTable, tombstonesTable} {
		if err := c.exec(ctx, settings, t.createStatement(), nil); err != nil {
			return err
		}
		if err := c.checkColumns(ctx, settings, t); err != nil {
			return err
		}
	}
	if err := c.exec(ctx, settings, "CREATE VIEW IF NOT EXISTS evidence AS "+viewQuery, nil); err != nil {
		return err
	}
	return c.upgradeView(ctx, settings)
}

// viewFormatting matches what a server adds to a view's query: spaces and database names.
var viewFormatting = lazyregexp.New("\\s+|(\\w+|`[^`]*`)\\.")

// upgradeView replaces the view of an earlier release. It leaves any other view alone.
func (c *ClickHouse) upgradeView(ctx context.Context, settings url.Values) error {
	definition, err := c.query(ctx, settings, "SHOW CREATE TABLE evidence FORMAT TabSeparatedRaw", nil)
	if errorCode(err) == codeAccessDenied {
		return nil // a user may write events without any right to read the view
	}
	if err != nil {
		return err
	}
	if !strings.HasSuffix(viewFormatting().ReplaceAllString(definition, ""), viewFormatting().ReplaceAllString(oldViewQuery, "")) {
		return nil
	}
	err = c.exec(ctx, settings, "CREATE OR REPLACE VIEW evidence AS "+viewQuery, nil)
	if err == nil {
		return nil
	}
	// Version 18.16 cannot replace a view, and a user may lack the grant. That does not
	// matter while the old view works.
	if _, readErr := c.query(ctx, settings, "SELECT 1 FROM evidence LIMIT 0", nil); readErr == nil {
		return nil
	}
	return fmt.Errorf("%w: replace the outdated view evidence (or run DROP VIEW evidence yourself): %w", evidence.ErrSinkMisconfigured, err)
}
