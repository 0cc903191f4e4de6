package e2e

import (
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// serveWithOldMail starts a relay on which a message for beta has waited for the given days.
func (r *watchedRelay) serveWithOldMail(days int64) {
	server, name := r.useDatabase()
	r.useBucket()
	r.serveHosts()
	testkit.NoError(r.t, r.push())
	r.Stop()
	server.Exec(r.t, server.AdminDSN(name), fmt.Sprintf(`SET search_path = agentmbx_relay;
		UPDATE items SET accepted_at = accepted_at - %d, expires_at = expires_at - %[1]d; UPDATE seqs SET oldest = oldest - %[1]d;
		UPDATE dedup SET accepted_at = accepted_at - %[1]d; UPDATE meta SET v = '1' WHERE k = 'expiry_from'`, days*24*time.Hour.Milliseconds()))
	r.serve()
}

func leaveMailUncollected(r *watchedRelay) (repair func()) {
	r.serveWithOldMail(12)
	r.run("status").want(r.t, 0, "close to its expiry")
	return func() {
		mail, _, err := r.beta.pull(r.url, 0, "")
		testkit.NoError(r.t, err)
		testkit.NoError(r.t, r.beta.ack(r.url, mail.Epoch, mail.Items[len(mail.Items)-1].Seq))
	}
}

// shortenRetention makes the retention shorter than the age of a message that has four days left.
func shortenRetention(r *watchedRelay) {
	r.serveWithOldMail(10)
	r.restart("MBX_RELAY_RETENTION_DAYS=1")
	testkit.NoError(r.t, r.push())
}
