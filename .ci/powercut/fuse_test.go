//go:build linux

package powercut

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// A call is a request to change the disk.
type call struct {
	verb   string // create, link, remove, rename, truncate, write, fsync or fsyncdir
	path   string // relative to the disk's root
	thread uint32
}

func (c call) String() string { return c.verb + " " + c.path }

// An interceptor runs before each call, and fails it by returning an error number.
type interceptor func(call) syscall.Errno

// errKilled fails the call of a killed process without any effect on the disk.
const errKilled = syscall.ESHUTDOWN

// mount serves d at dir. Only other processes may use the mount, because a process that
// waits for its own file system cannot be killed. For the same reason, mount opens
// /dev/fuse itself so that no child inherits it.
func mount(dir string, d *disk, intercept interceptor) (unmount func() error, err error) {
	fd, err := syscall.Open("/dev/fuse", syscall.O_RDWR|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/fuse: %w", err)
	}
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=%d", fd, syscall.Getgid())
	if err := syscall.Mount("powercut", dir, "fuse", syscall.MS_NOSUID|syscall.MS_NODEV, options); err != nil {
		return nil, errors.Join(fmt.Errorf("mount: %w", err), syscall.Close(fd))
	}
	cache := time.Hour // safe, as every change goes through the kernel
	server, err := fs.Mount(fmt.Sprintf("/dev/fd/%d", fd), &node{disk: d, inode: d.root, intercept: intercept}, &fs.Options{
		EntryTimeout: &cache, AttrTimeout: &cache, RootStableAttr: &fs.StableAttr{Ino: d.root.attr.Ino},
		MountOptions: fuse.MountOptions{DisableXAttrs: true, DisableSplice: true},
	})
	if err != nil {
		return nil, err
	}
	return func() error {
		if err := syscall.Unmount(dir, syscall.MNT_FORCE|syscall.MNT_DETACH); err != nil {
			return fmt.Errorf("unmount: %w", err)
		}
		server.Wait()
		return nil
	}, nil
}

// A node serves an inode to the kernel, which handles locks, mmap and sockets itself.
type node struct {
	fs.Inode
	disk      *disk
	inode     *inode
	intercept interceptor
}

// A handle is an open file. As on Linux, each one reports a failed writeback once.
type handle struct{ failedSyncs int }

func (x *node) lock() (unlock func()) {
	x.disk.Lock()
	return x.disk.Unlock
}

// before intercepts a call on x, or on the given name in x.
func (x *node) before(ctx context.Context, verb, name string) syscall.Errno {
	caller, _ := fuse.FromContext(ctx)
	return x.intercept(call{verb, path.Join(x.Path(x.Root()), name), caller.Pid})
}

func (n *inode) stat() fuse.Attr {
	a := n.attr
	a.Size = uint64(n.cached.size)
	return a
}

func (x *node) child(ctx context.Context, n *inode, out *fuse.EntryOut) *fs.Inode {
	out.Attr = n.stat()
	return x.NewInode(ctx, &node{disk: x.disk, inode: n, intercept: x.intercept}, fs.StableAttr{Mode: n.attr.Mode & syscall.S_IFMT, Ino: n.attr.Ino})
}

func (x *node) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	defer x.lock()()
	if n := x.inode.names[name]; n != nil {
		return x.child(ctx, n, out), 0
	}
	return nil, syscall.ENOENT
}

func (x *node) Readdir(context.Context) (fs.DirStream, syscall.Errno) {
	defer x.lock()()
	var list []fuse.DirEntry
	for name, n := range x.inode.names {
		list = append(list, fuse.DirEntry{Name: name, Mode: n.attr.Mode, Ino: n.attr.Ino})
	}
	return fs.NewListDirStream(list), 0
}

func (x *node) Statfs(_ context.Context, out *fuse.StatfsOut) syscall.Errno {
	blocks := uint64(x.disk.size / blockSize)
	*out = fuse.StatfsOut{Bsize: blockSize, Frsize: blockSize, Blocks: blocks, Bfree: blocks, Bavail: blocks, NameLen: 255}
	return 0
}

func (x *node) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	defer x.lock()()
	out.Attr = x.inode.stat()
	return 0
}

func (x *node) Setattr(ctx context.Context, _ fs.FileHandle, in *fuse.SetAttrIn, out *fuse.AttrOut) syscall.Errno {
	size, truncate := in.GetSize()
	if truncate {
		if errno := x.before(ctx, "truncate", ""); errno != 0 {
			return errno
		}
	}
	defer x.lock()()
	if truncate {
		x.inode.change(change{size: int(size)})
		x.inode.touch()
	}
	if mode, ok := in.GetMode(); ok {
		x.inode.attr.Mode = x.inode.attr.Mode&syscall.S_IFMT | mode
	}
	out.Attr = x.inode.stat()
	return 0
}

func (x *node) Mknod(ctx context.Context, name string, mode, _ uint32, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	if errno := x.before(ctx, "create", name); errno != 0 {
		return nil, errno
	}
	defer x.lock()()
	n := x.disk.newInode(mode)
	x.disk.perform(operation{"create", name, []entry{{x.inode, name, n}}})
	return x.child(ctx, n, out), 0
}

func (x *node) Mkdir(ctx context.Context, name string, mode uint32, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	return x.Mknod(ctx, name, mode|syscall.S_IFDIR, 0, out)
}

func (x *node) Create(ctx context.Context, name string, _, mode uint32, out *fuse.EntryOut) (*fs.Inode, fs.FileHandle, uint32, syscall.Errno) {
	child, errno := x.Mknod(ctx, name, mode|syscall.S_IFREG, 0, out)
	return child, &handle{}, fuse.FOPEN_KEEP_CACHE, errno
}

func (x *node) Link(ctx context.Context, target fs.InodeEmbedder, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	if errno := x.before(ctx, "link", name); errno != 0 {
		return nil, errno
	}
	defer x.lock()()
	n := target.(*node).inode
	x.disk.perform(operation{"link", name, []entry{{x.inode, name, n}}})
	return x.child(ctx, n, out), 0
}

func (x *node) Unlink(ctx context.Context, name string) syscall.Errno {
	if errno := x.before(ctx, "remove", name); errno != 0 {
		return errno
	}
	defer x.lock()()
	if len(x.inode.names[name].names) > 0 {
		return syscall.ENOTEMPTY
	}
	x.disk.perform(operation{"remove", name, []entry{{x.inode, name, nil}}})
	return 0
}

func (x *node) Rmdir(ctx context.Context, name string) syscall.Errno { return x.Unlink(ctx, name) }

func (x *node) Rename(ctx context.Context, name string, parent fs.InodeEmbedder, newName string, flags uint32) syscall.Errno {
	if flags&fs.RENAME_EXCHANGE != 0 {
		return syscall.EINVAL
	}
	to := parent.(*node)
	if errno := to.before(ctx, "rename", newName); errno != 0 {
		return errno
	}
	defer x.lock()()
	if old := to.inode.names[newName]; old != nil && len(old.names) > 0 {
		return syscall.ENOTEMPTY
	}
	x.disk.perform(operation{"rename", newName, []entry{{to.inode, newName, x.inode.names[name]}, {x.inode, name, nil}}})
	return 0
}

func (x *node) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	defer x.lock()()
	return &handle{x.inode.failedSyncs}, fuse.FOPEN_KEEP_CACHE, 0
}

func (x *node) Read(_ context.Context, _ fs.FileHandle, dest []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	defer x.lock()()
	return fuse.ReadResultData(x.inode.cached.read(dest, int(offset))), 0
}

func (x *node) Write(ctx context.Context, _ fs.FileHandle, p []byte, offset int64) (uint32, syscall.Errno) {
	if errno := x.before(ctx, "write", ""); errno != 0 {
		return 0, errno
	}
	defer x.lock()()
	x.inode.write(p, int(offset))
	x.inode.touch()
	return uint32(len(p)), 0
}

// Fsync is intercepted only if it has something to store. If it fails on a folder, the
// folder's operations stay unsynced.
func (x *node) Fsync(ctx context.Context, f fs.FileHandle, _ uint32) syscall.Errno {
	verb := "fsync"
	if x.IsDir() {
		verb = "fsyncdir"
	}
	var errno syscall.Errno
	if x.disk.isDirty(x.inode) {
		errno = x.before(ctx, verb, "")
	}
	defer x.lock()()
	if errno == 0 {
		x.disk.sync(x.inode)
	} else if errno != errKilled {
		x.inode.failSync()
	}
	if h, ok := f.(*handle); ok && h.failedSyncs != x.inode.failedSyncs {
		h.failedSyncs = x.inode.failedSyncs
		return cmp.Or(errno, syscall.EIO)
	}
	return errno
}
