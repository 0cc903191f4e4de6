package backup

import "testing"

// The commands are literal because stored manifests keep the wording of their release.
func TestTakenFrom(t *testing.T) {
	for _, tt := range []struct {
		name, command, dir string
		want               bool
	}{
		{"plain", "agentmbx relay restore /b/r.db --store-dir /data", "/data", true},
		{"encrypted", "agentmbx relay restore s3://b/r.db.age --store-dir /data --identity IDENTITY_FILE", "/data", true},
		{"quoted folder", "agentmbx relay restore /b/r.db --store-dir '/my data'", "/my data", true},
		{"other wording", "agentmbx restore --store-dir /data --from /b/r.db", "/data", true},
		{"longer name", "agentmbx relay restore /b/r.db --store-dir /data2", "/data", false},
		{"start of a quoted folder", "agentmbx relay restore /b/r.db --store-dir '/my data'", "/my", false},
		{"no manifest", "", "/data", false},
	} {
		if got := (Receipt{Restore: tt.command}).TakenFrom(tt.dir); got != tt.want {
			t.Errorf("%s: got %v; want %v", tt.name, got, tt.want)
		}
	}
}
