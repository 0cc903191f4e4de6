package backup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
)

func TestParseRecipients(t *testing.T) {
	a, b := backuptest.NewIdentity(t), backuptest.NewIdentity(t)
	pq, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		text string
		n    int
		says string
	}{
		{"", 0, ""}, {" ,\n", 0, ""},
		{a.Recipient().String(), 1, ""},
		{a.Recipient().String() + ", " + b.Recipient().String() + "\n", 2, ""},
		{pq.Recipient().String(), 1, ""},
		{pq.Recipient().String() + " " + a.Recipient().String(), 0, "cannot be used together: incompatible recipients"},
		{a.String(), 0, "is a secret key"},
		{strings.ToLower(a.String()), 0, "is a secret key"},
		{a.Recipient().String()[:30], 0, "recipient 1 is invalid"},
		{a.Recipient().String() + " ssh-ed25519", 0, "recipient 2 is invalid"},
		{"# comment", 0, "only a comment"},
	} {
		got, err := ParseRecipients(c.text)
		if len(got) != c.n && c.says == "" || (err == nil) != (c.says == "") || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%.40q: got %d, %v; want %d, %q", c.text, len(got), err, c.n, c.says)
		}
		if err != nil && strings.Contains(strings.ToUpper(err.Error()), "AGE-SECRET-KEY-1"+a.String()[16:30]) {
			t.Errorf("got %v; want no key in it", err)
		}
	}
}

func TestReadIdentities(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "id.txt")
	id := backuptest.NewIdentity(t)
	backuptest.WriteFile(t, path, []byte("# created: today\n"+id.String()+"\n"))
	if ids, err := ReadIdentities(path); err != nil || len(ids) != 1 {
		t.Errorf("got %v, %v; want one", ids, err)
	}
	for name, text := range map[string]string{
		"empty": "", "a public key": id.Recipient().String(), "half a key": id.String()[:40], "huge": strings.Repeat("#", maxIdentityFileBytes+1),
		"encrypted": ageHeader + "x", "armoured": "-----BEGIN AGE ENCRYPTED FILE-----\n",
	} {
		backuptest.WriteFile(t, path, []byte(text))
		if ids, err := ReadIdentities(path); err == nil || !strings.Contains(err.Error(), path) || strings.Contains(err.Error(), id.String()[16:40]) {
			t.Errorf("%s: got %v, %v; want an error that names the file and no key", name, ids, err)
		}
	}
	if _, err := ReadIdentities(filepath.Join(dir, "none")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v; want that it does not exist", err)
	}
	if _, err := ReadIdentities(dir); err == nil {
		t.Error("a folder: got nil; want an error")
	}
}

func TestAgeKeysSavedOnWindows(t *testing.T) {
	id := backuptest.NewIdentity(t)
	utf16 := func(key string) []byte {
		b := []byte{0xff, 0xfe}
		for _, c := range []byte("# comment\r\n\"" + key + "\" \r\n") {
			b = append(b, c, 0)
		}
		return b
	}
	path := filepath.Join(t.TempDir(), "id.txt")
	backuptest.WriteFile(t, path, utf16(id.String()))
	if got, err := ReadIdentities(path); err != nil || len(got) != 1 || fmt.Sprint(got[0]) != id.String() {
		t.Errorf("got %v, %v; want the identity", got, err)
	}
	want := id.Recipient().String()
	if got, err := ParseRecipients(string(utf16(want))); err != nil || len(got) != 1 || fmt.Sprint(got[0]) != want {
		t.Errorf("got %v, %v; want %s", got, err, want)
	}
}
