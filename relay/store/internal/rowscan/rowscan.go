// Package rowscan reads large SQLite tables without copying their rows.
//
// The driver takes a lock two or three times and allocates for each value that it returns, which
// costs several times as much as reading the table. Here an SQL function receives the values
// instead. The statement still runs through the driver, which reports its errors and cancels it.
package rowscan

import (
	"sync"
	"sync/atomic"
	"unsafe"

	"modernc.org/libc"
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitec"
)

// Function is the name of the SQL function. Its arguments are a handle from [Run] and the
// values of a row. It returns NULL.
const Function = "agentmbx_scan"

// Row holds the values of one call of [Function]. Its accessors return the zero value and false
// for a value of another type. Text and bytes are SQLite's memory: copy them to keep them
// beyond the call.
type Row struct {
	tls    *libc.TLS
	values []uintptr
}

// Int returns column i as a number.
func (r Row) Int(i int) (int64, bool) {
	if sqlite3.Xsqlite3_value_type(r.tls, r.values[i]) != sqlite3.SQLITE_INTEGER {
		return 0, false
	}
	return sqlite3.Xsqlite3_value_int64(r.tls, r.values[i]), true
}

// Text returns column i as text.
func (r Row) Text(i int) ([]byte, bool) {
	if sqlite3.Xsqlite3_value_type(r.tls, r.values[i]) != sqlite3.SQLITE_TEXT {
		return nil, false
	}
	data := sqlite3.Xsqlite3_value_text(r.tls, r.values[i])
	return r.bytesAt(i, data), data != 0
}

// Bytes returns column i as a blob.
func (r Row) Bytes(i int) ([]byte, bool) {
	if sqlite3.Xsqlite3_value_type(r.tls, r.values[i]) != sqlite3.SQLITE_BLOB {
		return nil, false
	}
	return r.bytesAt(i, sqlite3.Xsqlite3_value_blob(r.tls, r.values[i])), true
}

func (r Row) bytesAt(i int, data uintptr) []byte {
	if data == 0 {
		return nil
	}
	return unsafe.Slice(sqlitec.At[byte](data), sqlite3.Xsqlite3_value_bytes(r.tls, r.values[i]))
}

// scan is the state of one call of Run.
type scan struct {
	each     func(Row) error
	err      error
	panicked any
}

var (
	scans      sync.Map // *scan by its handle
	lastHandle atomic.Int64
)

// Run calls query, whose statement must pass handle to [Function], and calls each for every
// row that the function receives. Once each has failed, the function returns true instead of
// NULL, so that the statement can end, and Run returns that error.
func Run(each func(Row) error, query func(handle int64) error) error {
	s, handle := &scan{each: each}, lastHandle.Add(1)
	scans.Store(handle, s)
	defer scans.Delete(handle)
	err := query(handle)
	if s.panicked != nil {
		panic(s.panicked)
	}
	if err != nil {
		return err
	}
	return s.err
}

func (s *scan) hasFailed() bool { return s.err != nil || s.panicked != nil }

func (s *scan) visitRow(r Row) {
	defer func() { s.panicked = recover() }() // SQLite must unwind its own stack
	s.err = s.each(r)
}

// callFunction implements Function.
func callFunction(tls *libc.TLS, call uintptr, argc int32, argv uintptr) {
	args := unsafe.Slice(sqlitec.At[uintptr](argv), argc)
	var found any
	if len(args) > 0 {
		found, _ = scans.Load(sqlite3.Xsqlite3_value_int64(tls, args[0]))
	}
	s, ok := found.(*scan)
	if !ok {
		sqlite3.Xsqlite3_result_error_code(tls, call, sqlite3.SQLITE_MISUSE)
		return
	}
	if !s.hasFailed() {
		s.visitRow(Row{tls, args[1:]})
	}
	if s.hasFailed() {
		sqlite3.Xsqlite3_result_int(tls, call, 1)
	}
}

// addFunction runs for each new connection. A file's own views and triggers cannot call the function.
func addFunction(tls *libc.TLS, db, _, _ uintptr) int32 {
	name, err := libc.CString(Function)
	if err != nil {
		return sqlite3.SQLITE_NOMEM
	}
	defer libc.Xfree(tls, name)
	return sqlite3.Xsqlite3_create_function(tls, db, name, -1, sqlite3.SQLITE_UTF8|sqlite3.SQLITE_DIRECTONLY, 0, sqlitec.ToC(callFunction), 0, 0)
}

func init() {
	tls := libc.NewTLS()
	defer tls.Close()
	if sqlite3.Xsqlite3_auto_extension(tls, sqlitec.ToC(addFunction)) != sqlite3.SQLITE_OK {
		panic("initialise SQLite: out of memory")
	}
}
