package safefile

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// shareTypes names file systems by their magic numbers in statfs(2).
var shareTypes = map[uint32]string{
	unix.NFS_SUPER_MAGIC:  "NFS",
	unix.SMB_SUPER_MAGIC:  "SMB",
	unix.SMB2_SUPER_MAGIC: "SMB",
	unix.CIFS_SUPER_MAGIC: "SMB",
	unix.V9FS_MAGIC:       "9p",
	unix.FUSE_SUPER_MAGIC: "FUSE", // includes sshfs and virtiofs
	unix.CEPH_SUPER_MAGIC: "Ceph",
	unix.AFS_SUPER_MAGIC:  "AFS",
	unix.AFS_FS_MAGIC:     "AFS",
	0x0bd00bd0:            "Lustre",
	0x47504653:            "GPFS",
	0x786f4256:            "vboxsf",
}

func shareType(st *syscall.Statfs_t) string { return shareTypes[uint32(st.Type)] }
