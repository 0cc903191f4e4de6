package e2e

import (
	"database/sql"
	"net"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestCommandSaysThatItWaitsForAServer(t *testing.T) {
	t.Parallel()
	silent := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer silent.Close()
	addr := silent.Addr().String()
	cmd := newHome(t, "home").command("relay", "set", "http://"+addr)
	_, notice := spawn(t, cmd, regexp.MustCompile(`waiting for a response from (\S+)\n`))
	testkit.Equal(t, "server", notice[1], addr)
}

func TestCommandSaysThatItWaitsForTheLock(t *testing.T) {
	t.Parallel()
	h := newHome(t, "home")
	db := testkit.Must(sql.Open("sqlite", "file:"+filepath.Join(h.dir, "host.db")+"?_txlock=immediate"))
	defer db.Close()
	lock := testkit.Must(db.Begin())
	spawn(t, h.command("send", "owner", "--subject", "s", "--body", "b"), regexp.MustCompile(`waiting for another process`))
	testkit.NoError(t, lock.Rollback())
	testkit.WaitUntil(t, "the message is stored", func() bool { return len(h.column[string]("SELECT id FROM messages")) == 1 })
}
