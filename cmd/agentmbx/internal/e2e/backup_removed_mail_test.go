package e2e

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// No form of backup has the subject of mail that has left the relay, in an unused byte or in a
// row, such as the log entry of a discard.
func TestBackupsHaveOnlyTheSubjectsOfWaitingMail(t *testing.T) {
	t.Parallel()
	for _, backend := range []string{"sqlite", "postgres"} {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			dir, out, key, id := t.TempDir(), t.TempDir(), testkit.Must(wire.GenerateKey()), newIdentity(t)
			env := []string{"MBX_RELAY_DIR=" + dir, "MBX_RELAY_KEY=" + key.Seed(), "MBX_RELAY_AUTHORITY=host-key", "MBX_BACKUP_AGE_IDENTITY=" + id.String()}
			open := func() (store.Store, error) {
				return sqlite.Open(t.Context(), sqlite.Options{Dir: dir, Key: key.Public()})
			}
			if backend == "postgres" {
				url := pgtest.URL(t)
				env = append(env, "MBX_RELAY_DATABASE_URL="+url)
				open = func() (store.Store, error) {
					return postgres.Open(t.Context(), postgres.Options{URL: url, Key: key.Public()})
				}
			}
			run := func(args ...string) commandResult {
				t.Helper()
				got := runProgram(t, env, append([]string{"relay"}, args...)...)
				got.want(t, 0, "")
				return got
			}
			relay, sender, hosts := serve(t, dir, env...), newClient("sender"), map[string]*bareHost{}
			sender.enrol(t, relay.url)
			fates := []string{"delivered", "discarded", "purged", "waiting"}
			for _, fate := range fates {
				hosts[fate] = newClient(fate)
				hosts[fate].enrol(t, relay.url)
			}
			relay.Stop()
			s := testkit.Must(open())
			testkit.NoError(t, s.Update(t.Context(), func(tx store.Tx) error {
				e, err := tx.Enrolment(hosts["purged"].Pub())
				e.Account = "acme"
				return errors.Join(err, tx.PutEnrolment(e))
			}), s.Close())

			relay = serve(t, dir, env...)
			rnd, seqs := rand.New(rand.NewPCG(storetest.Seed(t), 1)), map[string][]int64{}
			for range 20 {
				var items []pushItem
				for _, fate := range fates {
					itemID, w := sender.Envelope(hosts[fate].Host, "about "+fate+" mail", strings.Repeat("b", rnd.IntN(20_000>>rnd.IntN(8))))
					items = append(items, pushItem{"envelope", itemID, []pushTarget{{hosts[fate].Pub().String(), wire.EncodeBase64(w)}}})
				}
				for i, result := range testkit.Must(sender.push(relay.url, key.Public(), items...)) {
					seqs[fates[i]] = append(seqs[fates[i]], result.Targets[0].Seq)
				}
			}
			page, _, err := hosts["delivered"].pull(relay.url, 0, "")
			testkit.NoError(t, err, hosts["delivered"].ack(relay.url, page.Epoch, page.Head))
			selection := []string{"--reason", "test", "--yes"}
			for _, seq := range seqs["discarded"] {
				selection = append(selection, "discarded", fmt.Sprint(seq))
			}
			for _, verb := range []string{"hold", "discard"} {
				run(append([]string{"admin", "items", verb}, selection...)...)
			}
			run("admin", "accounts", "purge", "acme", "--reason", "test", "--yes")

			listed := decode[backup.Manifest](t, run("backup", "--json"))
			run("admin", "backups", "download", "latest", filepath.Join(out, "download.db.age"))
			run("backup", filepath.Join(out, "named.db.age"))
			relay.Stop()
			run("backup", filepath.Join(out, "stopped.db"), "--plain")
			for _, path := range []string{listed.File, filepath.Join(out, "download.db.age"), filepath.Join(out, "named.db.age"), filepath.Join(out, "stopped.db")} {
				run("verify", path)
				data := readFile(t, path)
				if strings.HasSuffix(path, ".age") {
					data = string(testkit.Must(io.ReadAll(testkit.Must(age.Decrypt(strings.NewReader(data), id)))))
				}
				subjects := regexp.MustCompile(`about \w+ mail`).FindAllString(data, -1)
				slices.Sort(subjects)
				testkit.EqualSlices(t, "subjects in "+filepath.Base(path), slices.Compact(subjects), []string{"about waiting mail"})
			}
		})
	}
}
