package hostcmd

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestDeriveHostName(t *testing.T) {
	for in, want := range map[string]string{
		"studio":                       "studio",
		"Toms-MacBook.local":           "toms-macbook",
		"build_07":                     "build-07",
		"a b's machine":                "a-b-s-machine",
		"_x_":                          "host-x",
		"größe":                        "gr--e",
		".local":                       "",
		"":                             "",
		"日本":                           "",
		strings.Repeat("a", 70):        strings.Repeat("a", 40),
		strings.Repeat("a", 39) + "-b": strings.Repeat("a", 39),
	} {
		got := deriveHostName(in)
		invalid := got != "" && !wire.ValidAgentName(got)
		if got != want || invalid {
			t.Errorf("%q: got %q; want %q", in, got, want)
		}
	}
}

func TestLocalAddrs(t *testing.T) {
	if got := localAddrs("192.168.1.5:8000"); len(got) != 1 || got[0] != "192.168.1.5:8000" {
		t.Errorf("got %v; want the one address that is served", got)
	}
	for served, port := range map[string]string{"": ":7373", "0.0.0.0:8000": ":8000", "[::]:8000": ":8000"} {
		for _, addr := range localAddrs(served) {
			if !strings.HasSuffix(addr, port) || strings.HasPrefix(addr, "127.") || strings.HasPrefix(addr, "0.") {
				t.Errorf("%q: got %s; want an address of this machine with port %s", served, addr, port)
			}
		}
	}
}

func TestHostErrorCodes(t *testing.T) {
	for want, errs := range map[int][]error{
		0: {nil},
		1: {errors.New("no"), host.ErrDamagedDB},
		2: {host.ErrBadMail, host.ErrBadName, host.ErrBadRelayKey, host.ErrBadTokenLife, wire.ErrBadToken, errkind.Usage(host.ErrExists)},
		3: {host.ErrExists, host.ErrDaemonRuns, host.ErrTaken, host.ErrPairRefused, host.ErrUnproven, host.ErrTooManyOpen,
			host.ErrForeignDB, host.ErrNewerDB, &host.KeyMismatchError{}},
		4: {host.ErrNoHome, host.ErrNoPeer, host.ErrNoMessage, host.ErrNotQuarantined},
	} {
		for _, err := range errs {
			if err != nil {
				err = fmt.Errorf("doing: %w", err)
			}
			if got := cmdutil.ExitCode(hostError(err)); got != want {
				t.Errorf("%v: got %d; want %d", err, got, want)
			}
		}
	}
}

func TestJobTimesOutBeforeItsDeadline(t *testing.T) {
	const longest = wire.MaxJobLife - jobExitTime
	for given, want := range map[time.Duration]time.Duration{0: time.Hour, time.Minute: time.Minute, longest: longest, wire.MaxJobLife: longest} {
		j := job{sender: &sender{cmd: &cobra.Command{}, wait: &waitFlags{timeout: given}}}
		if err := j.applyJobLinkRules(); err != nil || j.wait.timeout != want {
			t.Errorf("--timeout %s: got %s and %v; want %s", given, j.wait.timeout, err, want)
		}
	}
}
