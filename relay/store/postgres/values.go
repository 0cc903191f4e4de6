package postgres

import (
	"bytes"
	"database/sql/driver"
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

var (
	indexHint   = lazyregexp.New(` INDEXED BY \w+`)
	placeholder = lazyregexp.New(`\?\d*`)
	lowerOfArg  = lazyregexp.New(`lower\((\$\d+)\)`)
)

// rewriteQuery converts a statement of package tables to PostgreSQL's syntax. As in SQLite, a
// placeholder without a number follows the highest so far, and lower changes only ASCII.
func rewriteQuery(query string) string {
	highest := 0
	query = placeholder().ReplaceAllStringFunc(query, func(p string) string {
		n, err := strconv.Atoi(p[1:])
		if err != nil {
			n = highest + 1
		}
		highest = max(highest, n)
		return "$" + strconv.Itoa(n)
	})
	query = lowerOfArg().ReplaceAllString(query, `lower($1 COLLATE "C")`)
	return indexHint().ReplaceAllString(query, "")
}

// encodeArgs copies arguments into the protocol's form. Numbers are sent as text, so that
// they fit whichever type the server infers.
func encodeArgs(args []driver.Value) (values [][]byte, formats []int16) {
	values, formats = make([][]byte, len(args)), make([]int16, len(args))
	for i, arg := range args {
		switch v := arg.(type) {
		case nil:
		case []byte:
			values[i], formats[i] = bytes.Clone(v), pgtype.BinaryFormatCode
		case string:
			values[i] = append([]byte{}, encodeText(v)...)
		case int64:
			values[i] = strconv.AppendInt(nil, v, 10)
		case bool:
			values[i] = []byte("0")
			if v {
				values[i] = []byte("1")
			}
		default:
			panic(fmt.Sprintf("postgres: unsupported argument type %T", arg))
		}
	}
	return values, formats
}

var binaryResults = []int16{pgtype.BinaryFormatCode}

// decodeRow decodes the values of columns with the given types.
func decodeRow(types []uint32, values [][]byte) (tables.Row, error) {
	row := make(tables.Row, len(values))
	for i, b := range values {
		if len(values) != len(types) || !hasValidSize(types[i], b) {
			return nil, errors.New("the columns of a query have changed")
		}
		row[i] = decodeValue(types[i], b)
	}
	return row, nil
}

func hasValidSize(oid uint32, b []byte) bool {
	if b == nil { // NULL
		return true
	}
	switch oid {
	case pgtype.Int8OID:
		return len(b) == 8
	case pgtype.Int4OID:
		return len(b) == 4
	case pgtype.BoolOID:
		return len(b) == 1
	}
	return true
}

// decodeValue copies a value in binary format to the type that SQLite would return.
func decodeValue(oid uint32, b []byte) driver.Value {
	if b == nil {
		return nil
	}
	switch oid {
	case pgtype.Int8OID:
		return int64(binary.BigEndian.Uint64(b))
	case pgtype.Int4OID:
		return int64(int32(binary.BigEndian.Uint32(b)))
	case pgtype.BoolOID:
		return int64(b[0])
	case pgtype.TextOID:
		return decodeText(b)
	case pgtype.NumericOID: // an uncast sum
		var n int64
		if pgtype.NewMap().Scan(oid, pgtype.BinaryFormatCode, b, &n) == nil {
			return n
		}
	}
	return bytes.Clone(b)
}

// PostgreSQL's text cannot hold NUL or invalid UTF-8, which SQLite's can. Such a byte b is
// stored as the private-use rune escapeBase+b, and so is each byte of a rune in that
// range. "\xff" thus still sorts after all other text.
const escapeBase = 0x10FF00

// escapePrefix starts the UTF-8 of every escape, and of few other runes.
const escapePrefix = "\xf4\x8f"

// encodeText returns s as it is stored in a text column.
func encodeText(s string) string {
	if utf8.ValidString(s) && !strings.Contains(s, "\x00") && !strings.Contains(s, escapePrefix) {
		return s
	}
	var out strings.Builder
	for len(s) > 0 {
		r, n := utf8.DecodeRuneInString(s)
		invalid := r == utf8.RuneError && n == 1
		if r == 0 || r >= escapeBase || invalid {
			for i := range n {
				out.WriteRune(escapeBase + rune(s[i]))
			}
		} else {
			out.WriteString(s[:n])
		}
		s = s[n:]
	}
	return out.String()
}

// decodeText reverses encodeText.
func decodeText(b []byte) string {
	s := string(b)
	if !strings.Contains(s, escapePrefix) {
		return s
	}
	var out strings.Builder
	for _, r := range s {
		if r >= escapeBase {
			out.WriteByte(byte(r - escapeBase))
		} else {
			out.WriteRune(r)
		}
	}
	return out.String()
}
