// Package keysort sorts records by a public key, in bounded memory. Records with the same key
// keep their order, so it compares only distinct keys, which are few in a relay's tables.
package keysort

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"io"
	"maps"
	"slices"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// File holds the records that do not fit in memory. Write appends to it.
type File interface {
	io.Writer
	io.ReaderAt
}

// A Sorter collects records until its memory is full, and then writes them to its file as a
// sorted run. A run has one group for each key: the key, a length, and the records.
type Sorter struct {
	file   File
	memory int

	data    []byte // the records that are in no run yet
	records []record
	groups  map[wire.PublicKey]group
	run     []byte  // reused by sortRun
	runs    []int64 // the size of each run in the file
}

// record is a range of Sorter.data. next is the index of its key's next record, or 0.
type record struct{ start, end, next int }

// group holds the indexes of a key's first and last records, and the size of them all.
type group struct{ first, last, size int }

const (
	keySize       = len(wire.PublicKey{})
	headerSize    = keySize + 4
	minReadBuffer = 4 << 10
)

// New returns a Sorter that uses file once it holds memory bytes of records.
func New(file File, memory int) *Sorter {
	return &Sorter{file: file, memory: memory, groups: map[wire.PublicKey]group{}}
}

// Add copies a record.
func (s *Sorter) Add(key wire.PublicKey, data []byte) error {
	index := len(s.records)
	g, known := s.groups[key]
	if known {
		s.records[g.last].next = index
	} else {
		g.first = index
	}
	g.last = index
	g.size += len(data)
	s.groups[key] = g
	s.records = append(s.records, record{start: len(s.data), end: len(s.data) + len(data)})
	s.data = append(s.data, data...)
	if len(s.data) < s.memory {
		return nil
	}
	n, err := s.file.Write(s.sortRun())
	s.runs = append(s.runs, int64(n))
	return err
}

// sortRun moves the records in memory to a run, which is valid until the next call.
func (s *Sorter) sortRun() []byte {
	run := slices.Grow(s.run[:0], len(s.data)+headerSize*len(s.groups))
	for _, key := range slices.SortedFunc(maps.Keys(s.groups), compareKeys) {
		g := s.groups[key]
		run = binary.BigEndian.AppendUint32(append(run, key[:]...), uint32(g.size))
		for r := s.records[g.first]; ; r = s.records[r.next] {
			run = append(run, s.data[r.start:r.end]...)
			if r.next == 0 {
				break
			}
		}
	}
	s.run, s.data, s.records = run, s.data[:0], s.records[:0]
	clear(s.groups)
	return run
}

func compareKeys(a, b wire.PublicKey) int { return bytes.Compare(a[:], b[:]) }

// Merge passes all records to each, in the order of their keys. One call receives one or more
// whole records, concatenated, which are valid until it returns. Call Merge once, after the last Add.
func (s *Sorter) Merge(each func(key wire.PublicKey, records []byte) error) error {
	var queue runQueue
	for i, run := range s.openRuns() {
		if err := queue.insertNextGroup(&runReader{run: run, number: i}); err != nil {
			return err
		}
	}
	records := s.data
	for len(queue) > 0 {
		r := queue[len(queue)-1]
		queue = queue[:len(queue)-1]
		records = slices.Grow(records[:0], r.groupSize())[:r.groupSize()]
		if _, err := io.ReadFull(r.run, records); err != nil {
			return err
		}
		if err := each(r.groupKey(), records); err != nil {
			return err
		}
		if err := queue.insertNextGroup(r); err != nil {
			return err
		}
	}
	return nil
}

// openRuns returns the runs, oldest first. The last one stays in memory.
func (s *Sorter) openRuns() (runs []io.Reader) {
	offset := int64(0)
	for _, size := range s.runs {
		runs = append(runs, bufio.NewReaderSize(io.NewSectionReader(s.file, offset, size), max(s.memory/len(s.runs), minReadBuffer)))
		offset += size
	}
	return append(runs, bytes.NewReader(s.sortRun()))
}

// runReader has read the header of a run's next group.
type runReader struct {
	run    io.Reader
	number int
	header [headerSize]byte
}

func (r *runReader) groupKey() wire.PublicKey { return wire.PublicKey(r.header[:keySize]) }
func (r *runReader) groupSize() int           { return int(binary.BigEndian.Uint32(r.header[keySize:])) }

// runQueue holds the unfinished runs. The oldest run with the lowest key is last.
type runQueue []*runReader

// insertNextGroup reads a header from r and queues it, unless it has ended.
func (q *runQueue) insertNextGroup(r *runReader) error {
	if _, err := io.ReadFull(r.run, r.header[:]); err == io.EOF {
		return nil
	} else if err != nil {
		return err
	}
	at, _ := slices.BinarySearchFunc(*q, r, func(a, b *runReader) int {
		return cmp.Or(compareKeys(b.groupKey(), a.groupKey()), b.number-a.number)
	})
	*q = slices.Insert(*q, at, r)
	return nil
}
