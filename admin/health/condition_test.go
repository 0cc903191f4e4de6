package health

import (
	"math/rand/v2"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestAlertNamesFilesWithoutTheirFolders(t *testing.T) {
	for cause, want := range map[string]string{
		"/var/lib/relay/relay.db is damaged":                      "relay.db is damaged",
		`open "/data/backups/a.db" (dir=/data/backups)`:           `open "a.db" (dir=backups)`,
		"read /var/lib/agentmbx/relay/backups/of/theyears=2027/a": "read a",
		"cannot list s3://bucket/relay/":                          "cannot list s3://bucket/relay/",
	} {
		testkit.Equal(t, cause, BackupFolder.When(cause).Message(), want)
	}
}

func TestAlertKeepsKeysThatStartWithASlash(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	for range 200 {
		var key wire.PublicKey
		testkit.Must(random.Read(key[:]))
		key[0] |= 0xfc // the first six bits encode as a slash
		text := key.String() + " (by its key, " + key.String() + "), or " + key.String()
		testkit.Equal(t, "the alert", BackupFolder.When("/data/relay.db: "+text).Message(), "relay.db: "+text)
	}
}
