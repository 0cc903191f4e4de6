// Package pgdriver configures the PostgreSQL driver, and converts its errors to ones that
// are safe to show: the driver's and the server's messages may quote the DSN or the data.
package pgdriver

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// ErrDSN means that a DSN cannot be parsed.
var ErrDSN = errors.New("the database URL is invalid: use postgres://USER:PASSWORD@HOST:PORT/DATABASE, and percent-encode special characters in the password")

// connectTimeout applies when the DSN has no connect_timeout.
const connectTimeout = 20 * time.Second

// ParseDSN returns a configuration that works through a transaction pooler. It adds no
// startup parameter: PgBouncer rejects most, and passes application_name on to later clients.
func ParseDSN(dsn string) (*pgxpool.Config, error) {
	c, err := pgxpool.ParseConfig(dsn) // its errors quote the DSN
	if file := (*fs.PathError)(nil); errors.As(err, &file) {
		return nil, fmt.Errorf("cannot read a file named in the database URL (%w): check sslrootcert, sslcert and sslkey", file.Err)
	}
	if err != nil {
		return nil, explainDSN(dsn)
	}
	c.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec // leaves no prepared statement behind
	c.ConnConfig.ConnectTimeout = cmp.Or(c.ConnConfig.ConnectTimeout, connectTimeout)
	c.ConnConfig.DialFunc = netutil.Dial
	c.ConnConfig.LookupFunc = netutil.LookupHost
	return c, nil
}
