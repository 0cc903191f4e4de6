package config

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

func noContainer() (uint64, error) { return 0, memlimit.ErrNoLimit }

func init() { containerLimit = noContainer }

func TestMemorySources(t *testing.T) {
	defer func() { containerLimit = noContainer }()
	for _, tc := range []struct {
		file      string
		container uint64
		err       error
		want      string
	}{
		{"", 0, memlimit.ErrNoLimit, "512 default, needs 512, <nil>"},
		{"", 0, os.ErrNotExist, "512 default, needs 512, <nil>"},
		{"", 0, errors.New("unreadable"), "512 default, needs 512, unreadable"},
		{"", 512e6, nil, "488 container, needs 488, <nil>"},
		{"", 64 << 20, nil, "64 container, needs 192, <nil>"},
		{"", 1 << 63, nil, "1048576 container, needs 1048576, <nil>"},
		{"memory: 1 GiB", 8 << 30, nil, "1024 setting, needs 1024, <nil>"},
		{"limits: {body_bytes_in_flight: 256MiB}", 512 << 20, nil, "512 container, needs 1265, <nil>"},
	} {
		containerLimit = func() (uint64, error) { return tc.container, tc.err }
		s, _, err := settingsCase{file: tc.file}.read(t)
		m := s.Memory
		if got := fmt.Sprintf("%d %s, needs %d, %v", m.Bytes>>20, m.Source, m.NeededBytes>>20, m.ContainerErr); err != nil || got != tc.want {
			t.Errorf("%+v: got %s, %v", tc, got, err)
		}
	}
}

func derivedFrom(bytes int64, cert string) Settings {
	s := Settings{TLSCert: cert, Limits: relay.DefaultLimits()}
	s.Memory.Bytes, s.Limits.BodyBytesInFlight, s.Limits.Polls, s.Limits.RateKeys = bytes, 0, 0, 0
	s.deriveMemory()
	return s
}

//test:slow
func TestEveryMemorySizeGivesValidLimits(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	for i := range 2000 {
		s := derivedFrom(minMemory+random.Int64N(maxMemory>>random.IntN(40)), []string{"", "cert.pem"}[i%2])
		if m := s.Memory; m.NeededBytes != m.Bytes || m.GoLimit+outsideHeap >= m.Bytes || m.Connections < 100 {
			t.Fatalf("got %#v", m)
		}
		if m := s.Memory; m.GoLimit+outsideHeap+m.Connections*netutil.SocketMemory > m.Bytes*95/100 {
			t.Fatalf("%#v leaves no space for socket buffers", m)
		}
		for _, f := range relay.LimitFields(&s.Limits) {
			if *f.Value < f.Min || *f.Value > f.Max {
				t.Fatalf("%d bytes give %s = %d", s.Memory.Bytes, f.Name, *f.Value)
			}
		}
		if fmt.Sprint(s.Agreed()) != fmt.Sprint(derivedFrom(defaultMemory, "").Agreed()) {
			t.Fatal("replicas of different sizes would report that their settings differ")
		}
	}
}

func TestDocsSayWhatEachSizeHolds(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/reference/memory.md")
	for _, mib := range []int64{192, 256, 512, 1024, 2048, 8192} {
		plain, secure := derivedFrom(mib<<20, "").Memory, derivedFrom(mib<<20, "cert.pem").Memory
		row := fmt.Sprintf("| %s | %s (%s) | %s (%s) | %d | %s |", humanize.Comma(mib), humanize.Comma(plain.Polls), humanize.Comma(secure.Polls),
			humanize.Comma(plain.Connections), humanize.Comma(secure.Connections), plain.BodyBytesInFlight>>20, humanize.Comma(plain.GoLimit>>20))
		if !strings.Contains(string(page), row) {
			t.Errorf("docs/reference/memory.md lacks the row %s (%v)", row, err)
		}
	}
}
