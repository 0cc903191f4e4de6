package sqliteos

import (
	"golang.org/x/sys/unix"
	"modernc.org/libc"
)

const openUnnamed = unix.O_TMPFILE

func errnoLocation(tls *libc.TLS) uintptr { return libc.X__errno_location(tls) }
