package tables

import "testing"

// A write that is missed here would leave a revoked host in the cache.
func TestChangesHostsFindsWholeNames(t *testing.T) {
	for query, want := range map[string]bool{
		"DELETE FROM deny":                            true,
		"INSERT INTO rotations(old_key) VALUES (?)":   true,
		"UPDATE\n\tenrolments\nSET revoked_at = ?":    true,
		`DELETE FROM main."sender_lists";`:            true,
		"SELECT * FROM enrolments":                    false,
		"DELETE FROM deny_lists":                      false,
		"UPDATE items SET metadata = ?, meta2 = NULL": false,
	} {
		if got := ChangesHosts(query); got != want {
			t.Errorf("%q: got %v; want %v", query, got, want)
		}
	}
}
