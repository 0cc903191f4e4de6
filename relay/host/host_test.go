package host

import (
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestRelativeHome(t *testing.T) {
	t.Chdir(t.TempDir())
	ctx, o := t.Context(), Options{Home: "homes/alpha"}
	testkit.NoError(t, Init(ctx, o, "alpha"))
	if d := Doctor(ctx, o); !d.Healthy {
		t.Errorf("got %s; want healthy", d)
	}
	h := testkit.Must(Open(ctx, o))
	t.Chdir(t.TempDir())
	sent := testkit.Must(h.Send(ctx, Draft{From: "owner", To: []string{"owner"}, Subject: "s"}))
	testkit.Equal(t, "the next message", nextID(t, h.Agent("owner"), NextQuery{}), sent.ID)
	testkit.Must(h.RotateKey(ctx))
	testkit.Must(h.pruneMail(ctx, PruneOptions{}))
	testkit.NoError(t, h.Close())
	testkit.Equal(t, "files in the new working directory", len(testkit.Must(os.ReadDir("."))), 0)
}

func TestWaitUsesSIGIOOnlyIfAllowed(t *testing.T) {
	defer signal.Reset(syscall.SIGIO)
	for _, allowed := range []bool{false, true} {
		o := Options{Home: t.TempDir() + "/alpha", UseSIGIO: allowed}
		writeHome(t, o.Home, "alpha")
		h := testkit.Must(Open(t.Context(), o))
		signal.Ignore(syscall.SIGIO)
		_, err := h.Agent("owner").Next(t.Context(), NextQuery{Wait: &Wait{Timeout: time.Nanosecond}})
		testkit.ErrorIs(t, "the wait", err, ErrNoMail)
		testkit.NoError(t, h.Close())
		testkit.Equal(t, "the signal was taken over", !signal.Ignored(syscall.SIGIO), allowed && runtime.GOOS == "linux")
	}
}
