// Package testkit supports the tests of this module with a fake clock,
// assertions, waits, child processes and a build of the program. It knows
// nothing of the relay and imports only the standard library.
//
// It is not part of the API and may change in any release. It is public only
// because the tests of every top-level folder import it.
package testkit
