// Package sqlitec converts between Go values and the pointers of SQLite's translated C code.
package sqlitec

import (
	"unsafe"

	"modernc.org/libc"
	sqlite3 "modernc.org/sqlite/lib"
)

// At converts a pointer into SQLite's memory.
func At[T any](p uintptr) *T { return *(**T)(unsafe.Pointer(&p)) }

// Alloc copies v into SQLite's memory. It returns 0 if there is none left.
func Alloc[T any](tls *libc.TLS, v T) uintptr {
	p := sqlite3.Xsqlite3_malloc(tls, int32(unsafe.Sizeof(v)))
	if p != 0 {
		*At[T](p) = v
	}
	return p
}

// ToC returns the C function pointer of f, which must not be a closure.
func ToC[F any](f F) uintptr { return *(*uintptr)(unsafe.Pointer(&f)) }

// ToGo returns the function that a C function pointer refers to.
func ToGo[F any](p uintptr) F { return *(*F)(unsafe.Pointer(&p)) }
