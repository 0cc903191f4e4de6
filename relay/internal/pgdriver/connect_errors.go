package pgdriver

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// connectError explains a failed connection. The driver tries each address, and by
// default tries it with and without TLS, so this reports the attempt that got furthest.
func connectError(err *pgconn.ConnectError) error {
	attempts := []error{err.Unwrap()}
	if joined, ok := err.Unwrap().(interface{ Unwrap() []error }); ok {
		attempts = joined.Unwrap()
	}
	var needsTLS error
	for _, attempt := range attempts {
		pg, ok := errors.AsType[*pgconn.PgError](attempt)
		if !ok {
			continue
		}
		switch {
		case pg.Code == invalidAuthorization && strings.HasSuffix(pg.Message, ", no encryption"):
			needsTLS = &Error{"pg_hba.conf does not allow this connection without TLS: set sslmode=verify-full or sslmode=require in the database URL, or add a rule for this client", pg.Code}
		case pg.Code == protocolViolation && pg.Message == "SSL required":
			needsTLS = &Error{"PgBouncer requires TLS: set sslmode=verify-full or sslmode=require in the database URL", pg.Code}
		default:
			return loginError(pg, err.Config)
		}
	}
	if needsTLS != nil {
		return needsTLS
	}
	tlsOptional := err.Config.TLSConfig == nil || slices.ContainsFunc(err.Config.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.TLSConfig == nil })
	// The driver has no error values for the next two failures.
	switch text := err.Unwrap().Error(); {
	case !tlsOptional && strings.Contains(text, "server refused TLS connection"):
		return &Error{What: "the server refused TLS, which sslmode requires: enable TLS on the server or pooler, or set sslmode=disable on a trusted network"}
	case strings.Contains(text, "channel binding"), strings.Contains(text, "require_auth"):
		return &Error{What: "the server does not offer the authentication that the database URL requires: check channel_binding and require_auth"}
	}
	return networkError(err)
}

// loginError explains the codes that have a different meaning during login.
func loginError(pg *pgconn.PgError, c *pgconn.Config) error {
	switch {
	case pg.Code == invalidAuthorization && pg.Routine == "ClientAuthentication":
		return &Error{"pg_hba.conf does not allow this connection: add a rule for this client, role and database, or set the sslmode and sslcert that its rule requires", pg.Code}
	case pg.Code == insufficientPrivilege:
		return &Error{"the login role may not connect: GRANT CONNECT on the database to it, and remove settings that it may not change from the database URL", pg.Code}
	case pg.Code == undefinedObject, pg.Code == invalidParameter, pg.Code == fixedParameter:
		return &Error{"the server rejected a setting: check the parameters in the database URL and in PGOPTIONS" + nameParameters(c, isSettingName), pg.Code}
	case pg.Code == protocolViolation && pg.Routine == "": // a pooler, which may not have checked the password yet
		return &Error{poolerAdvice(pg) + nameParameters(c, isCommonParameter), pg.Code}
	}
	return serverError(pg)
}

// PgBouncer reports an unknown database as a failed login when it looks users up with auth_query.
const poolerLogin = "PgBouncer rejected the login: check the user name, password and database in the URL, and PgBouncer's auth_file or auth_query"

// poolerErrors matches PgBouncer's errors by text, because they share one SQLSTATE.
var poolerErrors = []struct{ text, advice string }{
	{"unsupported startup parameter", "PgBouncer rejected a setting in the database URL or PGOPTIONS, such as options, search_path or statement_timeout: remove it, and set it with ALTER ROLE instead"},
	{"no such database", "no such database in PgBouncer: check its name in the URL and in PgBouncer's [databases] section"},
	{"no such user", poolerLogin},
	{"authentication failed", poolerLogin},
	{"no more connections allowed", "PgBouncer has too many clients: close some, or raise max_client_conn"},
	{"query_wait_timeout", "PgBouncer had no free server connection in time: check that PostgreSQL is up, end long transactions, or raise pool_size"},
	{"statement pooling mode", "PgBouncer is in statement mode: set pool_mode to transaction or session"},
	{"does not exist", noDatabase},
	{"is disabled", "the database is disabled in PgBouncer: run ENABLE in its admin console"},
}

// poolerAdvice returns the advice for an error from a pooler, or "" for other errors.
func poolerAdvice(pg *pgconn.PgError) string {
	if pg.Code == internalError && pg.Routine == "" { // as on Supabase and Neon
		return "the provider's proxy refused the connection: check the user name in the URL, the connection limit and the plan's quotas"
	}
	if pg.Code != protocolViolation || pg.Routine != "" { // PostgreSQL always names a routine
		return ""
	}
	for _, e := range poolerErrors {
		if strings.Contains(pg.Message, e.text) {
			return e.advice
		}
	}
	return "the pooler rejected or closed the connection: see its log, and check that it can log in to PostgreSQL"
}

// networkError explains a failure that came with no message from the server.
func networkError(err error) error {
	var authority x509.UnknownAuthorityError
	var name x509.HostnameError
	var invalid x509.CertificateInvalidError
	var dns *net.DNSError
	var op *net.OpError
	var timeout net.Error
	var errno syscall.Errno
	what := "the connection was closed or the response was invalid: check the host and port in the database URL, and the server's log"
	switch {
	case netutil.ProxyFailure(err) != nil:
		what = netutil.ProxyFailure(err).Error()
	case errors.As(err, &authority):
		what = "the server's certificate is not trusted: set sslrootcert in the database URL to the file of the CA that signed it"
	case errors.As(err, &name):
		what = "the server's certificate is for another host name: use that name in the database URL; " +
			"if a private CA signed it, you can instead set sslrootcert to that CA's file, with sslmode=verify-ca"
	case errors.As(err, &invalid):
		what = "the server's certificate is expired or invalid: renew it, and check this machine's clock"
	case errors.As(err, &dns):
		what = "cannot resolve the host name: check it in the database URL, and check DNS"
	case errors.As(err, &timeout) && timeout.Timeout(), pgconn.Timeout(err):
		return fmt.Errorf("PostgreSQL: timed out: check the host and port in the database URL, the firewall, and the log of the server or pooler (%w)", context.DeadlineExceeded)
	case errors.As(err, &op) && op.Op == "remote error": // a TLS alert
		what = "the server ended the TLS handshake: check sslcert and sslkey in the database URL, and the server's log"
	case errors.As(err, &op) && op.Op == "dial" && errors.As(op, &errno):
		what = "cannot connect: " + errno.Error() + ": check that the server is running, and the host and port in the database URL"
	}
	return &Error{What: what}
}
