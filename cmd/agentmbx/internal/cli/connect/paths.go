package connect

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// MaxIdentityFile is the largest age identity file that is sent to a relay.
const MaxIdentityFile = 32 << 10

// Socket returns svc's client if svc is a relay on the admin socket. Such a relay may see
// other files than this process does.
func Socket(svc admin.API) (*api.Client, bool) {
	c, ok := svc.(*api.Client)
	return c, ok && c.OverSocket()
}

// CanRead reports whether svc can read the backup with this name, URL or absolute path. It
// returns false if a relay on the admin socket does not see the same file, as in a container.
// Over TCP, a path always names a file on the relay's machine.
func CanRead(ctx context.Context, svc admin.API, path string) (bool, error) {
	c, ok := Socket(svc)
	if !ok || !filepath.IsAbs(path) {
		return true, nil
	}
	shared, err := c.SharesPath(ctx, path)
	if !errors.Is(err, fs.ErrNotExist) {
		return shared, err
	}
	// The operator may have copied the path from the relay's own list.
	list, _ := c.Backups(ctx) // without it, the command reads the file
	return slices.ContainsFunc(list, func(e backup.Entry) bool { return e.Path == path }), nil
}

// attachIdentity adds to q the age identity file that its arguments name, if the relay
// cannot read that file itself.
func attachIdentity(ctx context.Context, svc admin.API, q *jobs.Request) error {
	var a struct{ Identity string }
	c, ok := Socket(svc)
	if !ok || json.Unmarshal(q.Args, &a) != nil || a.Identity == "" {
		return nil
	}
	shared, err := c.SharesPath(ctx, a.Identity)
	if shared {
		return nil
	}
	var text []byte
	if err == nil {
		text, err = safefile.Read(a.Identity, MaxIdentityFile)
	}
	if err != nil {
		return classify.Admin(fmt.Errorf("read the age identities: %w", err))
	}
	q.Secret = []byte(backup.IdentityText(text) + "\n") // never empty, which would mean no file
	return nil
}
