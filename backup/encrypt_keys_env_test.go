package backup

import (
	"fmt"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestIdentitiesInAnEnvironmentFile(t *testing.T) {
	t.Parallel()
	id := testkit.AgeIdentity().String()
	const others = "# saved by init\nMBX_RELAY_KEY=s3cret\nAWS_SECRET_ACCESS_KEY=s3cret\n"
	for line, want := range map[string]int{
		"MBX_BACKUP_AGE_IDENTITY=<id>\n":                          1,
		"export MBX_BACKUP_AGE_IDENTITY = '<id>'\r\n":             1,
		"MBX_BACKUP_AGE_IDENTITY=<id> # for backups":              1,
		"MBX_BACKUP_AGE_IDENTITY=\"# the old one\n<id>\n<id>\"\n": 2,
		"# MBX_BACKUP_AGE_IDENTITY=<id>\n":                        0,
		"MBX_BACKUP_AGE_IDENTITY_FILE=backup.key\n":               0,
		"MBX_BACKUP_AGE_IDENTITY=s3cret\n":                        0,
	} {
		file := []byte(others + strings.ReplaceAll(line, "<id>", id))
		ids, err := ParseIdentities("relay.env", file)
		if len(ids) != want || (err == nil) != (want > 0) || strings.Contains(fmt.Sprint(err), "s3cret") {
			t.Errorf("%q: got %d identities, %v; want %d", line, len(ids), err, want)
		}
		if want > 0 && strings.Contains(IdentityText(file), "s3cret") {
			t.Errorf("%q: the text for a relay has another secret", line)
		}
	}
}
