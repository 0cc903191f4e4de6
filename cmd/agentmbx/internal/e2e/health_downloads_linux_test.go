package e2e

import (
	"fmt"
	"time"
)

// stopDownloading starts a relay whose backups were downloaded every day, until a week ago.
func stopDownloading(r *watchedRelay) (repair func()) {
	server, name := r.useDatabase()
	r.useBucket()
	r.serveBackedUp()
	daysAgo := func(n int) string { return time.Now().AddDate(0, 0, -n).Format(time.RFC3339) }
	server.Exec(r.t, server.AdminDSN(name), fmt.Sprintf(`INSERT INTO agentmbx_relay.state VALUES ('downloads', '{"times":[%q,%q,%q],"last":%[3]q}')`,
		daysAgo(9), daysAgo(8), daysAgo(7)))
	r.restart()
	r.run("status").want(r.t, 0, "regular downloads of backups have stopped")
	return func() { r.run("admin", "backups", "download", "latest", r.t.TempDir()).want(r.t, 0, "") }
}
