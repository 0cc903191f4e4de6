package sqliteos

import "modernc.org/libc"

// macOS has no O_TMPFILE. Without it, opening a folder for writing fails.
const openUnnamed = 0

func errnoLocation(tls *libc.TLS) uintptr { return libc.X__error(tls) }
