package tables

import (
	"slices"
	"strings"
)

// byDialect returns the text for the connection's database.
func (c *Conn) byDialect(sqlite, postgres string) string {
	if c.remote != nil {
		return postgres
	}
	return sqlite
}

// upsert returns a statement that adds a row or replaces the one with the same key. key
// and columns are lists such as "a, b", and columns includes key.
func upsert(table, key, columns string) string {
	all, keys := strings.Split(columns, ", "), strings.Split(key, ", ")
	var assignments []string
	for _, c := range all {
		if !slices.Contains(keys, c) {
			assignments = append(assignments, c+" = excluded."+c)
		}
	}
	return "INSERT INTO " + table + " (" + columns + ") VALUES (" + strings.Repeat(", ?", len(all))[2:] + ") ON CONFLICT (" + key + ") DO UPDATE SET " + strings.Join(assignments, ", ")
}

// equalsOrNull returns a condition that a column equals value, or is NULL if value is "". It
// appends the condition's argument to args.
func equalsOrNull(column, value string, args ...any) (string, []any) {
	if value == "" {
		return column + " IS NULL", args
	}
	return column + " = ?", append(args, value)
}

// inSubquery returns a condition that an indexed column is in the result of a subquery. PostgreSQL
// would plan IN as a join, which reads the whole table if it was small at the time.
func (c *Conn) inSubquery(column, subquery string) string {
	return column + c.byDialect(" IN ("+subquery+")", " = ANY (ARRAY("+subquery+"))")
}

// sqlMax and sqlMin return an expression for the maximum and minimum of two others.
func sqlMax(a, b string) string {
	return "CASE WHEN " + a + " > " + b + " THEN " + a + " ELSE " + b + " END"
}
func sqlMin(a, b string) string {
	return "CASE WHEN " + a + " < " + b + " THEN " + a + " ELSE " + b + " END"
}

// queuedAndHeld selects the first ?3 items of both tables. The last column is 1 if the item
// is held. PostgreSQL uses the indexes only if each part has the order and the limit.
func (c *Conn) queuedAndHeld(where, order string) string {
	queued, held := "SELECT "+ItemColumns+", 0 FROM items"+where, "SELECT "+ItemColumns+", 1 FROM quarantine"+where
	first := " ORDER BY " + order + " LIMIT ?3"
	return c.byDialect(queued+" UNION ALL "+held, "SELECT * FROM (("+queued+first+") UNION ALL ("+held+first+")) i") + first
}

// limitParameter is "LIMIT ?" for a frequent query. SQLite recompiles the plain form on every run.
const limitParameter = "LIMIT CAST(? AS bigint)"
