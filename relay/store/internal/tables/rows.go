package tables

import (
	"slices"
	"strings"
)

// manyRows holds a statement for n rows at index n-1, up to BufferedRows. PostgreSQL
// compiles a table's constraints for each statement, so one with many rows costs far less.
type manyRows []string

// forManyRows repeats the row of placeholders in a statement.
func forManyRows(statement string) (list manyRows) {
	head, rest, _ := strings.Cut(statement, "VALUES (")
	row, tail, _ := strings.Cut(rest, ")")
	for n := 1; n <= BufferedRows; n++ {
		list = append(list, head+"VALUES "+strings.Repeat(", ("+row+")", n)[2:]+tail)
	}
	return list
}

// rowBatch upserts rows with different keys: on SQLite at once, and otherwise in send.
type rowBatch struct {
	conn       *Conn
	statements manyRows
	rows       [][]any
}

func (b *rowBatch) add(row ...any) error {
	if b.conn.remote == nil {
		return b.conn.Send(b.statements[0], row...)
	}
	b.rows = append(b.rows, row)
	return nil
}

func (b *rowBatch) send() error {
	for rows := range slices.Chunk(b.rows, len(b.statements)) {
		if err := b.conn.Send(b.statements[len(rows)-1], slices.Concat(rows...)...); err != nil {
			return err
		}
	}
	return nil
}
