package keysort

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/wire"
)

type memoryFile struct {
	data              []byte
	writeErr, readErr error
}

func (f *memoryFile) Write(b []byte) (int, error) {
	f.data = append(f.data, b...)
	return len(b), f.writeErr
}

func (f *memoryFile) ReadAt(b []byte, offset int64) (int, error) {
	if f.readErr != nil {
		return 0, f.readErr
	}
	return bytes.NewReader(f.data).ReadAt(b, offset)
}

func TestSortIsStable(t *testing.T) {
	type entry struct {
		key  wire.PublicKey
		line string
	}
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		memory, keys := 1<<random.IntN(17), 1+random.IntN(20)
		s := New(&memoryFile{}, memory)
		var got, want []entry
		for i := range seed * 5 {
			e := entry{wire.PublicKey{0: byte(random.IntN(keys)), 31: byte(random.IntN(keys))}, fmt.Sprintf("%*d\n", random.IntN(50), i)}
			want = append(want, e)
			if err := s.Add(e.key, []byte(e.line)); err != nil || len(s.data) >= memory {
				t.Fatalf("seed %d: got %d bytes in memory, %v; want under %d", seed, len(s.data), err, memory)
			}
		}
		slices.SortStableFunc(want, func(a, b entry) int { return bytes.Compare(a.key[:], b.key[:]) })
		err := s.Merge(func(key wire.PublicKey, records []byte) error {
			for line := range strings.Lines(string(records)) {
				got = append(got, entry{key, line})
			}
			return nil
		})
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("seed %d: got %d records, %v; want %d in stable order", seed, len(got), err, len(want))
		}
	}
}

func TestFileErrorsAreReturned(t *testing.T) {
	for _, file := range []*memoryFile{{writeErr: syscall.EIO}, {readErr: syscall.EIO}} {
		s := New(file, 1)
		err := s.Add(wire.PublicKey{}, []byte("record"))
		if err == nil {
			err = s.Merge(func(wire.PublicKey, []byte) error { return nil })
		}
		if !errors.Is(err, syscall.EIO) {
			t.Errorf("%+v: got %v; want EIO", file, err)
		}
	}
}
