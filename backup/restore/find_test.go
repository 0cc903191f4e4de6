package restore

import (
	"errors"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Numbers restart under a new key, so two folders in the bucket may have the same name.
func TestFindRefusesANameOfTwoKeys(t *testing.T) {
	const name = "relay-20260101T000000Z-000001.db"
	entry := func(key string) backup.Entry {
		path := "s3://bucket/" + key + "/" + name
		return backup.Entry{Path: path, Ours: true, Verified: true, FormerKey: key == "old", Receipt: backup.Manifest{File: path, N: 1, SHA256: key, RelayKey: key}}
	}
	list := []backup.Entry{entry("new"), entry("old")}
	if e, err := FindAny(list, name); !errors.Is(err, errkind.ErrBadRequest) {
		t.Errorf("got %s, %v; want a refusal", e.Path, err)
	}
	if e, err := Find(list, list[1].Path); e.Path != list[1].Path {
		t.Errorf("by its URL: got %s, %v", e.Path, err)
	}
	if e, err := Find(list[1:], Latest); !errors.Is(err, errkind.ErrNotFound) {
		t.Errorf("got the latest backup %s, %v; want none", e.Path, err)
	}
}
