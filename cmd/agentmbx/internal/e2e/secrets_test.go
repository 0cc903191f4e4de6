package e2e

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// No key, token or message body may appear in the store, a backup, its manifest or the log.
// Subjects are stored unencrypted, so finding one shows that the search works.
func TestSecretsAreNowhereElse(t *testing.T) {
	const subject, body = "a subject that anyone may read", "a body that only its reader may read"
	key, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "store")
	token := filepath.Join(t.TempDir(), "admin.token")
	code, hash, errw := command(t, nil, "relay", "admin", "token", token)
	if code != 0 {
		t.Fatalf("token: got code %d, %s", code, errw)
	}
	secret, err := os.ReadFile(token)
	if err != nil {
		t.Fatal(err)
	}
	digest := regexp.MustCompile(`\b[0-9a-f]{64}\b`).FindString(hash)
	p := serve(t, dir, "MBX_RELAY_KEY="+key.Seed(), "MBX_ADMIN_LISTEN=127.0.0.1:0", "MBX_ADMIN_TOKEN_SHA256="+digest)
	alpha, beta := newClient("alpha"), newClient("beta")
	alpha.enrol(t, p.url)
	beta.enrol(t, p.url)
	id, w := alpha.Envelope(beta.Host, subject, body)
	if _, err := alpha.push(p.url, key.Public(), pushItem{"envelope", id, []pushTarget{{beta.Pub().String(), wire.EncodeBase64(w)}}}); err != nil {
		t.Fatal(err)
	}
	if code, _, errw := command(t, nil, "relay", "backup", "--store-dir", dir); code != 0 {
		t.Fatalf("backup: got code %d, %s", code, errw)
	}
	p.Kill() // so that no file changes or vanishes during the search
	output := p.stdout.String() + p.Output.String()

	raw, err := wire.DecodeBase64(key.Seed())
	if err != nil {
		t.Fatal(err)
	}
	secrets := map[string][]byte{
		"the relay's key": []byte(key.Seed()), "the relay's key, raw": raw, "a host's key": []byte(alpha.Key.Seed()),
		"the desk's token": bytes.TrimSpace(secret), "a body": []byte(body),
	}
	found := 0
	for name, b := range readTree(t, dir) {
		if bytes.Contains(b, []byte(subject)) {
			found++
		}
		for what, s := range secrets {
			if bytes.Contains(b, s) {
				t.Errorf("%s holds %s", name, what)
			}
		}
	}
	if found < 2 {
		t.Errorf("got the subject in %d files; want it in the store and in the backup", found)
	}
	for what, s := range secrets {
		if strings.Contains(output, string(s)) {
			t.Errorf("the log tells %s", what)
		}
	}
	if strings.Contains(output, subject) {
		t.Error("the log tells a subject")
	}
}

// readTree reads every file below a folder.
func readTree(t *testing.T, dir string) map[string][]byte {
	t.Helper()
	files := make(map[string][]byte)
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		b, err := os.ReadFile(path)
		files[path] = b
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}
