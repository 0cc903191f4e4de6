package safefile

import (
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

func shareType(st *syscall.Statfs_t) string {
	raw := make([]byte, len(st.Fstypename))
	for i, c := range st.Fstypename {
		raw[i] = byte(c)
	}
	switch name := unix.ByteSliceToString(raw); {
	case name == "nfs":
		return "NFS"
	case name == "smbfs":
		return "SMB"
	case strings.Contains(name, "fuse"): // it may be mounted as local
		return "FUSE"
	case name == "9p", strings.Contains(strings.ToLower(name), "virtiofs"), st.Flags&unix.MNT_LOCAL == 0:
		return name
	}
	return ""
}
