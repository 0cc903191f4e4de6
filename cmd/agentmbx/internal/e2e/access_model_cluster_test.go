//go:build integration

package e2e

import "testing"

// TestClusterAccessModel runs some of the seeds of TestAccessModel that use PostgreSQL.
//
//test:gate realclock
func TestClusterAccessModel(t *testing.T) {
	t.Parallel()
	wantReached(t, runSeeds(t, []int{16, 36, 84}), databaseEmptied, leaveReplayed, lostHostReplaced, accountFlooded)
}
