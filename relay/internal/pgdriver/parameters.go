package pgdriver

import (
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// This file names the parameters of a DSN that may have caused an error. It never shows a value.

// driverParameter is a parameter whose value the driver checks.
type driverParameter struct{ name, validValue, expected string }

var driverParameters = []driverParameter{
	{"sslmode", "require", "verify-full, verify-ca, require (which does not verify the certificate), prefer, allow or disable"},
	{"sslcertmode", "allow", "require, allow or disable"},
	{"channel_binding", "prefer", "require, prefer or disable"},
	{"require_auth", "scram-sha-256", "a list of methods, such as scram-sha-256"},
	{"target_session_attrs", "any", "read-write, primary or any"},
	{"connect_timeout", "1", "a whole number of seconds"},
	{"pool_max_conns", "1", "a whole number above 0"},
}

// valueError is an [ErrDSN] that names its cause.
type valueError driverParameter

func (e valueError) Error() string {
	return "the database URL is invalid: " + e.name + " must be " + e.expected
}

func (valueError) Is(target error) bool { return target == ErrDSN }

// explainDSN returns the error for a DSN that the driver cannot parse. The driver's error has no
// code, so this finds the parameter that must be overridden to make the DSN valid.
func explainDSN(dsn string) error {
	if !parsesWithOverrides(dsn, "") {
		return ErrDSN
	}
	for _, p := range driverParameters {
		if !parsesWithOverrides(dsn, p.name) {
			return valueError(p)
		}
	}
	return ErrDSN
}

// parsesWithOverrides reports whether dsn is valid once every driverParameter but one has a valid
// value. The last occurrence of a parameter counts.
func parsesWithOverrides(dsn, except string) bool {
	first, separator := " ", " "
	if strings.HasPrefix(dsn, "postgres://") || strings.HasPrefix(dsn, "postgresql://") {
		first, separator = "?", "&"
		if strings.Contains(dsn[strings.Index(dsn, "@")+1:], "?") {
			first = "&"
		}
	}
	var overrides []string
	for _, p := range driverParameters {
		if p.name != except {
			overrides = append(overrides, p.name+"="+p.validValue)
		}
	}
	_, err := pgxpool.ParseConfig(dsn + first + strings.Join(overrides, separator))
	return err == nil
}

// nameParameters returns a clause with the parameters that the driver has passed on to the server
// and that mayShow accepts, or "" if there are none.
func nameParameters(c *pgconn.Config, mayShow func(name string) bool) string {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(c.RuntimeParams)), func(name string) bool {
		return name == "application_name" || !mayShow(name) // every server accepts that one
	})
	if len(names) == 0 {
		return ""
	}
	return "; these were sent as server settings, so remove any that are meant for another client: " + strings.Join(names, ", ")
}

var settingName = lazyregexp.New(`^[A-Za-z_][\w.-]{0,62}$`)

// isSettingName selects the names to show once the server has accepted the password.
func isSettingName(name string) bool { return settingName().MatchString(name) }

// isCommonParameter selects the names to show before that, when an unknown one may be the rest of a
// password that was not escaped.
func isCommonParameter(name string) bool {
	return slices.Contains([]string{
		"pgbouncer", "schema", "connection_limit", "pool_timeout", "socket_timeout", "sslaccept", "sslidentity", "statement_cache_size", // Prisma
		"currentSchema", "prepareThreshold", "sslfactory", "ApplicationName", // JDBC
		"ssl", "uselibpqcompat", "supa", "pool", "encoding", "keepalives", "gssencmode",
		"options", "search_path", "statement_timeout", "lock_timeout",
	}, name)
}
