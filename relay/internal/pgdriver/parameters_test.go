package pgdriver

import (
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestInvalidValueNamesItsParameter(t *testing.T) {
	const url = "postgres://ann:hunter2@127.0.0.1/relay"
	for dsn, want := range map[string]string{
		url + "?sslmode=no-verify":                             "sslmode must be verify-full",
		url + "?sslmode=hunter2&connect_timeout=5s":            "sslmode must be",
		url + "?sslmode=disable&connect_timeout=5s":            "connect_timeout must be",
		url + "?pool_max_conns=0":                              "pool_max_conns must be",
		url + "?channel_binding=true":                          "channel_binding must be",
		url + "?target_session_attrs=master":                   "target_session_attrs must be",
		"postgresql://ann:a?hunter2@127.0.0.1/r?sslmode=true":  "sslmode must be",
		"host=127.0.0.1 password='hunter2' sslmode=no-verify":  "sslmode must be",
		"postgres://ann:hunter2/@127.0.0.1/r?sslmode=require":  "percent-encode",
		"postgres://ann:hunter2%@127.0.0.1/r?sslmode=required": "percent-encode",
	} {
		_, err := ParseDSN(dsn)
		if !errors.Is(err, ErrDSN) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v; want ErrDSN with %q, and without the password", dsn, err, want)
		}
	}
}

// PgBouncer rejects a parameter before it checks the password.
func TestPoolerErrorNamesOnlyCommonParameters(t *testing.T) {
	listener := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	served := make(chan error, 1)
	go func() {
		conn, err := listener.Accept()
		if err == nil {
			defer conn.Close()
			pooler := pgproto3.NewBackend(conn, conn)
			_, err = pooler.ReceiveStartupMessage()
			pooler.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: protocolViolation, Message: "unsupported startup parameter: hunter2"})
			err = errors.Join(err, pooler.Flush())
		}
		served <- err
	}()
	c := testkit.Must(ParseDSN("postgres://ann@" + listener.Addr().String() + "/relay?sslmode=disable&pgbouncer=true&password=a&hunter2=b"))
	_, err := pgx.ConnectConfig(t.Context(), c.ConnConfig)
	testkit.NoError(t, <-served)
	testkit.Contains(t, "the error", Explain(err).Error(), "another client: pgbouncer (SQLSTATE 08P01)")
}
