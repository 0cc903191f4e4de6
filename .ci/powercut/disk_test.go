//go:build linux

package powercut

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// A disk persists a file's data when that file is synced, and a folder's entries when that
// folder is synced. Modes, owners and times persist immediately.
type disk struct {
	sync.Mutex
	size        int // as statfs reports it; the disk never fills up
	ignoreSyncs bool
	root        *inode
	lastInode   uint64
	unsynced    []operation
}

// An inode is a file or a folder.
type inode struct {
	attr fuse.Attr
	file
	names, storedNames map[string]*inode
}

// An operation creates, links, renames or removes a name. It persists atomically.
type operation struct {
	verb, name string
	entries    []entry
}

// An entry points a name at an inode, or removes the name if target is nil.
type entry struct {
	folder *inode
	name   string
	target *inode
}

func (e entry) applyTo(names map[string]*inode) {
	delete(names, e.name)
	if e.target != nil {
		names[e.name] = e.target
	}
}

// On a large disk, the relay checkpoints less often and in the background.
const smallDisk, largeDisk = 64 << 20, 1 << 30

func newDisk() *disk {
	d := &disk{size: smallDisk}
	d.root = d.newInode(syscall.S_IFDIR | 0o700)
	d.root.attr.Nlink = 1
	return d
}

func (d *disk) newInode(mode uint32) *inode {
	d.lastInode++
	n := &inode{attr: fuse.Attr{Ino: d.lastInode, Mode: mode}, names: map[string]*inode{}, storedNames: map[string]*inode{}}
	n.touch()
	return n
}

func (n *inode) touch() {
	now := time.Now()
	n.attr.SetTimes(&now, &now, &now)
}

func (d *disk) perform(op operation) {
	for _, e := range op.entries {
		if old := e.folder.names[e.name]; old != nil {
			old.attr.Nlink--
		}
		if e.target != nil {
			e.target.attr.Nlink++
		}
		e.applyTo(e.folder.names)
		e.folder.touch()
	}
	d.unsynced = append(d.unsynced, op)
}

// split separates the unsynced operations that keep selects, along with earlier ones on
// the same names, from the rest. Operations on different names are stored in any order.
func (d *disk) split(keep func(index int) bool) (kept []entry, rest []operation) {
	for i, op := range slices.Backward(d.unsynced) {
		needed := slices.ContainsFunc(op.entries, func(e entry) bool {
			return slices.ContainsFunc(kept, func(later entry) bool { return later.folder == e.folder && later.name == e.name })
		})
		if needed || keep(i) {
			kept = slices.Concat(op.entries, kept)
		} else {
			rest = slices.Insert(rest, 0, op)
		}
	}
	return kept, rest
}

func (n *inode) changedBy(op operation) bool {
	return slices.ContainsFunc(op.entries, func(e entry) bool { return e.folder == n })
}

func (d *disk) isDirty(n *inode) bool {
	d.Lock()
	defer d.Unlock()
	return len(n.unsynced) > 0 || slices.ContainsFunc(d.unsynced, n.changedBy)
}

func (d *disk) sync(n *inode) {
	if d.ignoreSyncs {
		return
	}
	n.file.sync()
	var kept []entry
	kept, d.unsynced = d.split(func(i int) bool { return n.changedBy(d.unsynced[i]) })
	for _, e := range kept {
		e.applyTo(e.folder.storedNames)
	}
}

// An outcome selects the unsynced changes that survive a power cut.
type outcome struct {
	description string
	keepName    func(index int) bool
	keepData    func(change) bool
}

var (
	keepNothing = outcome{"nothing", func(int) bool { return false }, func(change) bool { return false }}
	keepAll     = outcome{"everything", func(int) bool { return true }, func(change) bool { return true }}
	keepSizes   = outcome{"names and sizes, but no data", keepAll.keepName, func(ch change) bool { return ch.data == nil }}
)

func keepSome(random *rand.Rand) outcome {
	if random.IntN(4) == 0 {
		return keepSizes
	}
	names, data := pick(random, 0, 30, 70, 100), pick(random, 0, 0, 30, 70, 95, 100)
	random = rand.New(rand.NewPCG(random.Uint64(), 0)) // the number of draws depends on timing
	return outcome{
		fmt.Sprintf("%d%% of names and %d%% of data", names, data),
		func(int) bool { return random.IntN(100) < names },
		func(change) bool { return random.IntN(100) < data },
	}
}

// reorderings returns the outcomes in which a rename persists but one earlier removal or
// rename does not. Random outcomes would rarely produce them.
func (d *disk) reorderings() (list []outcome) {
	for lost, op := range d.unsynced {
		overtaken := slices.ContainsFunc(d.unsynced[lost+1:], func(later operation) bool { return later.verb == "rename" })
		keep := func(i int) bool { return i != lost }
		if _, rest := d.split(keep); overtaken && op.verb != "create" && len(rest) > 0 {
			list = append(list, outcome{fmt.Sprintf("everything but %q", op.verb+" "+op.name), keep, keepAll.keepData})
		}
	}
	return list
}

// afterCut returns a new disk with what survives a power cut. d must not be mounted.
func (d *disk) afterCut(o outcome) *disk {
	d.Lock()
	defer d.Unlock()
	kept, _ := d.split(o.keepName)
	copies := map[*inode]*inode{}
	var load func(*inode) *inode
	load = func(old *inode) *inode {
		if n := copies[old]; n != nil {
			n.attr.Nlink++
			return n
		}
		n := &inode{attr: old.attr, file: old.afterCut(o.keepData), names: maps.Clone(old.storedNames)}
		copies[old], n.attr.Nlink = n, 1
		for _, e := range kept {
			if e.folder == old {
				e.applyTo(n.names)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(n.names)) {
			n.names[name] = load(n.names[name])
		}
		n.storedNames = maps.Clone(n.names)
		return n
	}
	return &disk{size: d.size, ignoreSyncs: d.ignoreSyncs, root: load(d.root), lastInode: d.lastInode}
}

// glob returns the paths that match a pattern, relative to the disk's root.
func (d *disk) glob(pattern string) []string {
	d.Lock()
	defer d.Unlock()
	found := map[string]*inode{"": d.root}
	for part := range strings.SplitSeq(pattern, "/") {
		next := map[string]*inode{}
		for dir, folder := range found {
			for name, n := range folder.names {
				if ok, err := path.Match(part, name); ok && err == nil {
					next[path.Join(dir, name)] = n
				}
			}
		}
		found = next
	}
	return slices.Sorted(maps.Keys(found))
}
